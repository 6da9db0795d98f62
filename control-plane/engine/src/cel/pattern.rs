//! Regular expressions in Go's syntax, with the cost of compiling and matching them.

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::{
    Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Repetition,
};
use skiff_api::definition::pattern_from_go;

use super::{Budget, Error, Result, Val, excerpt, failed, no_overload};

/// Size limits of a compiled pattern in bytes. They are tried in turn, because `regex` does not report the size.
const SIZES: [usize; 6] = [4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20, 4 << 20];
/// A pattern whose classes, with their repetitions, have more ranges than this is not compiled as it is. One class of
/// letters has about 700, and takes 50 kB.
const RANGES_MAX: usize = 10_000;
/// Nested groups and repetitions, which are compiled recursively.
const NESTING_MAX: u32 = 64;

#[derive(Debug)]
enum Form {
    Compiled(Regex),
    /// Repeated Unicode classes make it too large. It is compiled for each text, with only that text's characters.
    Parsed(Hir),
}

#[derive(Debug)]
pub(super) struct Pattern {
    form: Form,
    /// How many states a search may have to follow for each byte.
    states: usize,
}

impl Pattern {
    pub(super) fn compile(source: &str, budget: &Budget) -> Result<Self> {
        // Translation may search the rest of the pattern at each token.
        budget.charge(source.len().saturating_mul(1 + source.len() / 64))?;
        let source = pattern_from_go(source);
        let parsing = parsing_cost(&source);
        budget.charge(parsing)?;
        let mut parser = regex_syntax::ParserBuilder::new().nest_limit(NESTING_MAX).build();
        let tree = parser.parse(&source).map_err(|why| invalid(why.to_string()))?;
        let states = weight(&tree, |_| 1);
        let ranges = |class: &Class| match class {
            Class::Unicode(class) => {
                class.ranges().iter().filter(|range| !range.end().is_ascii()).count()
            }
            Class::Bytes(_) => 0,
        };
        let form = if weight(&tree, ranges).saturating_sub(states) > RANGES_MAX {
            build_for("a", &tree, budget)?;
            Form::Parsed(tree)
        } else {
            Form::Compiled(build(&source, parsing, budget)?)
        };
        Ok(Self { form, states })
    }

    /// Runs `matches`, `find` or `findAll`. The second argument is the pattern's source.
    pub(super) fn call<'a>(
        &self,
        name: &str,
        args: &[Val<'a>],
        budget: &Budget,
    ) -> Result<Val<'a>> {
        let (text, limit) = match args {
            [Val::Str(text), _] => (text, usize::MAX),
            [Val::Str(text), _, Val::Int(limit)] => {
                (text, usize::try_from(*limit).unwrap_or(usize::MAX))
            }
            _ => return Err(no_overload()),
        };
        let search =
            |bytes: usize| budget.charge(4 + (bytes + 1).saturating_mul(self.states + 4) / 4);
        search(text.len())?;
        let narrowed;
        let regex = match &self.form {
            Form::Compiled(regex) => regex,
            Form::Parsed(tree) => {
                narrowed = build_for(text, tree, budget)?;
                &narrowed
            }
        };
        match name {
            "matches" => Ok(regex.is_match(text).into()),
            "find" => Ok(Val::text(regex.find(text).map_or("", |found| found.as_str()))),
            _ => {
                let all = regex.find_iter(text).take(limit);
                Val::list(
                    all.map(|found| {
                        search(text.len() - found.end()).map(|()| Val::text(found.as_str()))
                    }),
                    budget,
                )
            }
        }
    }
}

fn invalid(why: String) -> Error {
    let cause = excerpt(why.lines().last().unwrap_or(""));
    failed(format!("invalid regular expression: {cause}"))
}

fn build(source: &str, parsing: usize, budget: &Budget) -> Result<Regex> {
    for size in SIZES {
        budget.charge(parsing + size / 4)?;
        match RegexBuilder::new(source).size_limit(size).build() {
            Ok(regex) => {
                // A search allocates a slot for each state and group.
                budget.bytes(size * regex.captures_len() / 2)?;
                return Ok(regex);
            }
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(why) => return Err(invalid(why.to_string())),
        }
    }
    Err(invalid("it is too large".into()))
}

/// Compiles a pattern that finds the same as `tree` in this text.
fn build_for(text: &str, tree: &Hir, budget: &Budget) -> Result<Regex> {
    budget.bytes(text.len() * 8)?;
    let others = text
        .chars()
        .filter(|character| !character.is_ascii())
        .map(|character| ClassUnicodeRange::new(character, character));
    let alphabet = ClassUnicode::new(others.chain([ClassUnicodeRange::new('\0', '\x7f')]));
    let source = narrow(tree, &alphabet, budget)?.to_string();
    build(&source, 1000 + source.len() * 20, budget)
}

/// Removes the characters outside `alphabet` from all classes.
fn narrow(tree: &Hir, alphabet: &ClassUnicode, budget: &Budget) -> Result<Hir> {
    let part = |expression: &Hir| narrow(expression, alphabet, budget);
    budget.charge(4)?;
    Ok(match tree.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            budget.charge(class.ranges().len() + alphabet.ranges().len())?;
            let mut class = class.clone();
            class.intersect(alphabet);
            Hir::class(Class::Unicode(class))
        }
        HirKind::Capture(group) => Hir::capture(Capture {
            index: group.index,
            name: None,
            sub: Box::new(part(&group.sub)?),
        }),
        &HirKind::Repetition(Repetition { min, max, greedy, ref sub }) => {
            Hir::repetition(Repetition { min, max, greedy, sub: Box::new(part(sub)?) })
        }
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(part).collect::<Result<_>>()?),
        HirKind::Alternation(parts) => {
            Hir::alternation(parts.iter().map(part).collect::<Result<_>>()?)
        }
        HirKind::Empty
        | HirKind::Literal(_)
        | HirKind::Look(_)
        | HirKind::Class(Class::Bytes(_)) => tree.clone(),
    })
}

/// Unicode classes have hundreds of ranges, and ignoring case visits every character of a class.
fn parsing_cost(source: &str) -> usize {
    let count =
        |parts: &[&str]| parts.iter().map(|part| source.matches(part).count()).sum::<usize>();
    let mut flags = source.split("(?").skip(1);
    let ignores_case = flags
        .any(|rest| rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i'));
    let ranges =
        source.split('-').skip(1).filter(|end| end.starts_with(|last: char| !last.is_ascii()));
    let wide = count(&[r"\p", r"\P", r"-\x{", r"-\u", r"-\U", "[:^"]) + ranges.count();
    1000 + source.len() * 20 + wide * if ignores_case { 200_000 } else { 2_000 }
}

/// The number of states, with `of_class` for each class.
fn weight(tree: &Hir, of_class: fn(&Class) -> usize) -> usize {
    let part = |expression: &Hir| weight(expression, of_class);
    match tree.kind() {
        HirKind::Empty | HirKind::Look(_) => 1,
        HirKind::Class(class) => of_class(class),
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => part(&group.sub).saturating_add(2),
        HirKind::Repetition(repeated) => {
            let times = repeated.max.unwrap_or(repeated.min).max(1);
            part(&repeated.sub).saturating_add(1).saturating_mul(times as usize)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(part).fold(0, usize::saturating_add)
        }
    }
}
