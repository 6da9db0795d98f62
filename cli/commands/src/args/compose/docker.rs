//! Lets `skiff compose` take the command lines of `docker compose`: flags before the subcommand, flags that change
//! nothing here, and a reason for each flag and command that cannot be honoured.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};

/// The flags that are accepted and change nothing, by subcommand. A flag is `[SHORT,]LONG`, with `=` if it has a value.
#[rustfmt::skip]
const IGNORED: [(&str, &str); 13] = [
    ("*", "all-resources ansi= compatibility parallel= progress="),
    ("up", "d,detach wait menu no-attach= no-color no-log-prefix quiet-build quiet-pull timestamps y,yes"),
    ("down", "remove-orphans rmi="),
    ("ps", "no-trunc orphans"),
    ("ls", "file= p,project-name= profile= env-file= project-directory="),
    ("logs", "no-color"),
    ("exec run", "i,interactive t,tty"),
    ("run", "rm l,label= name= quiet-build quiet-pull remove-orphans"),
    ("start", "wait"),
    ("pull", "q,quiet ignore-buildable"),
    ("build", "q,quiet m,memory="),
    ("config", "no-env-resolution no-normalize no-path-resolution"),
    ("cp", "L,follow-link"),
];

/// The flags that are refused, by subcommand, with the reason.
#[rustfmt::skip]
const REFUSED: [(&str, &str, &str); 22] = [
    ("up", "abort-on-container-exit abort-on-container-failure exit-code-from=", "`up` ends when the services are ready; `skiff compose run SERVICE` exits with a service's code"),
    ("up", "attach= attach-dependencies", "`up` does not show the services' output; `skiff compose logs -f` does"),
    ("up", "no-recreate", "a release updates each service that it includes; name the others, with --no-deps"),
    ("up", "always-recreate-deps", "name those services too, with --force-recreate"),
    ("up", "no-start", "a release succeeds only if its services run; `skiff compose stop` stops them again"),
    ("up", "V,renew-anon-volumes", "anonymous volumes are kept as data; give the service `x-skiff: {disposable: true}`, or run `down --volumes SERVICE`"),
    ("up", "w,watch-files", "pods do not follow local files; run `up --build` again"),
    ("down ps ls logs exec run cp stop start restart pull build config", "dry-run", "only `up` has a plan to show"),
    ("exec", "d,detach", "a command ends with its connection; start it with `sh -c 'nohup COMMAND >/dev/null 2>&1 &'`"),
    ("exec", "privileged", "a command has the rights of its service; see `skiff debug --profile sysadmin`"),
    ("run", "d,detach", "the pod is removed when this command ends; for work in the background, add a service"),
    ("run", "publish= P,service-ports use-aliases", "the pod of `run` gets no connections; `skiff port-forward` reaches it"),
    ("run", "v,volume=", "the pod does not run on this machine; pass the data through standard input and output"),
    ("run", "cap-add= cap-drop=", "the pod has the rights of its service; give them to a service in a profile"),
    ("run", "env-from-file=", "pass each variable with -e, or add an env_file to the service"),
    ("run", "pull=", "the pod has the image of the release; `skiff compose pull` and `up` renew that"),
    ("run", "q,quiet", "redirect the output to /dev/null"),
    ("pull", "policy=", "`pull` always pulls, and `up` pulls what is missing"),
    ("build", "check print provenance= sbom=", "run `docker compose build` for that, which needs no cluster"),
    ("config", "environment variables hash= models no-consistency no-interpolate", "run `docker compose config` for that, which needs no cluster"),
    ("config", "resolve-image-digests lock-image-digests", "each release pins its images; `skiff releases NUMBER` shows them"),
    ("cp", "all", "the pods of `run` belong to no service; `skiff cp` reaches any pod"),
];

/// The commands of Docker Compose that Skiff lacks, with what to use.
#[rustfmt::skip]
const ABSENT: [(&str, &str); 16] = [
    ("bridge", "skiff compose convert"),
    ("commit export publish", "skiff compose build --push"),
    ("wait", "skiff wait"),
    ("attach", "skiff attach deploy/SERVICE"),
    ("create watch", "skiff compose up"),
    ("events", "skiff events"),
    ("images", "skiff releases NUMBER"),
    ("kill pause", "skiff compose stop -t 1"),
    ("port top", "skiff describe deploy/SERVICE"),
    ("push", "skiff compose build --push"),
    ("rm", "skiff compose down SERVICE"),
    ("scale", "skiff compose up --scale SERVICE=N"),
    ("stats", "skiff top pods"),
    ("unpause", "skiff compose start"),
    ("version", "skiff version"),
    ("volumes", "skiff get pvc"),
];

/// Why a flag or its value is not accepted.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refusal(&'static str);

fn hidden(spelling: &'static str) -> Arg {
    let (short, long) = spelling.split_once(',').unwrap_or(("", spelling));
    let name = long.trim_end_matches('=');
    let flag = Arg::new(name).long(name).short(short.chars().next());
    let flag = flag.hide(true).action(ArgAction::Append);
    if long == name {
        flag.num_args(0..=1).require_equals(true).default_missing_value("true")
    } else {
        flag
    }
}

/// Adds the flags of both tables to a subcommand.
pub(in crate::args) fn add_flags(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let applies = |names: &str| names == "*" || names.split(' ').any(|listed| listed == name);
    let ignored = IGNORED
        .iter()
        .filter(|(names, _)| applies(names))
        .flat_map(|(_, flags)| flags.split(' ').map(hidden));
    let refused =
        REFUSED.iter().filter(|(names, ..)| applies(names)).flat_map(|&(_, flags, why)| {
            let refuse = move |_: &str| Err::<String, _>(Refusal(why));
            flags.split(' ').map(move |flag| hidden(flag).value_parser(refuse))
        });
    command.args(ignored.chain(refused))
}

/// Moves the flags between `compose` and its subcommand behind that.
///
/// # Errors
/// If Skiff lacks that subcommand of Docker Compose.
pub fn reorder(root: &Command, mut line: Vec<OsString>) -> Result<Vec<OsString>, clap::Error> {
    let up = root.find_subcommand("compose").and_then(|compose| compose.find_subcommand("up"));
    let known = root.get_arguments().chain(up.into_iter().flat_map(Command::get_arguments));
    let has_value = |flag: &&Arg| flag.get_action().takes_values() && !flag.is_require_equals_set();
    let spellings = known.filter(has_value).flat_map(|flag| {
        let long = flag.get_long().map(|long| format!("--{long}"));
        long.into_iter().chain(flag.get_short().map(|short| format!("-{short}")))
    });
    let with_value: Vec<OsString> = spellings.map(OsString::from).collect();
    let after_flags = |mut at: usize| {
        while let Some(word) = line.get(at).filter(|word| word.as_encoded_bytes().starts_with(b"-"))
        {
            at += 1 + usize::from(with_value.contains(word));
        }
        line.get(at).map(|word| (at, word.to_string_lossy().into_owned()))
    };
    let compose = after_flags(1).filter(|(_, word)| word == "compose");
    let Some((first, (at, name))) =
        compose.and_then(|(at, _)| Some((at + 1, after_flags(at + 1)?)))
    else {
        return Ok(line);
    };
    if let Some((_, other)) =
        ABSENT.iter().find(|(names, _)| names.split(' ').any(|absent| absent == name))
    {
        let text = format!("`skiff compose` has no command `{name}`; use `{other}`");
        return Err(clap::Error::raw(ErrorKind::InvalidSubcommand, text));
    }
    let subcommand = line.remove(at);
    line.insert(first, subcommand);
    // After `logs`, -f follows.
    for word in line.iter_mut().take(at + 1).skip(first) {
        if let Some(file) = word.to_str().and_then(|word| word.strip_prefix("-f")) {
            let separator = if file.is_empty() || file.starts_with('=') { "" } else { "=" };
            *word = format!("--file{separator}{file}").into();
        }
    }
    Ok(line)
}

pub(super) fn project_name(text: &str) -> Result<String, Refusal> {
    if text.contains(':') {
        return Err(Refusal("-p names the project; the pod of `run` publishes no port"));
    }
    Ok(text.to_owned())
}

pub(super) fn scale(text: &str) -> Result<(String, u32), Refusal> {
    let parsed =
        text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or(Refusal("write SERVICE=NUMBER"))
}

pub(super) fn tail(text: &str) -> Result<i64, std::num::ParseIntError> {
    if text == "all" { Ok(-1) } else { text.parse() }
}

/// Unlike other moments, it may be a bare number of seconds.
pub(super) fn state(text: &str) -> Result<String, Refusal> {
    let state = text.trim_start_matches("status=");
    let states = ["created", "running", "restarting", "removing", "exited", "paused", "dead"];
    let known = states.contains(&state).then(|| state.to_owned());
    known.ok_or(Refusal("the states are created, running, restarting, removing and exited"))
}

pub(super) fn name_filter(text: &str) -> Result<String, Refusal> {
    text.strip_prefix("name=").map(str::to_owned).ok_or(Refusal("write name=TEXT"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    fn definition() -> Command {
        crate::args::help::definition(crate::args::Cli::command())
    }

    #[test]
    fn flags_before_the_subcommand_move_behind_it() {
        #[rustfmt::skip]
        let cases = [
            ("compose -f a -fb -p up up -d", "compose up --file a --file=b -p up -d"),
            ("-n compose compose --file=a --compatibility -n x logs -f web", "-n compose compose logs --file=a --compatibility -n x -f web"),
            ("compose --progress plain exec web grep -f x", "compose exec --progress plain web grep -f x"),
            ("compose --help", "compose --help"),
            ("get compose -f a b", "get compose -f a b"),
        ];
        for (given, expected) in cases {
            let words = |text: &str| {
                format!("skiff {text}").split(' ').map(OsString::from).collect::<Vec<_>>()
            };
            assert_eq!(reorder(&definition(), words(given)).unwrap(), words(expected));
        }
    }
}
