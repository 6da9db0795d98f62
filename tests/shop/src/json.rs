//! A minimal JSON writer for objects of strings and pre-encoded values. It cannot parse JSON.

/// An object under construction.
#[derive(Default)]
pub(crate) struct Object {
    fields: String,
}

impl Object {
    /// Adds a string field.
    pub(crate) fn text(self, name: &str, value: &str) -> Self {
        let value = quoted(value);
        self.raw(name, &value)
    }

    /// Adds a field whose value is already JSON, such as a number or another service's response.
    pub(crate) fn raw(mut self, name: &str, value: &str) -> Self {
        if !self.fields.is_empty() {
            self.fields.push(',');
        }
        self.fields.push_str(&quoted(name));
        self.fields.push(':');
        self.fields.push_str(value.trim());
        self
    }

    /// Returns the encoded object.
    pub(crate) fn done(self) -> String {
        format!("{{{}}}", self.fields)
    }
}

/// Encodes an array of strings.
pub(crate) fn array<'a>(items: impl IntoIterator<Item = &'a str>) -> String {
    let items: Vec<String> = items.into_iter().map(quoted).collect();
    format!("[{}]", items.join(","))
}

fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            // Control characters are below U+0100, so four digits are enough.
            c if c.is_control() => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_escaped_and_values_are_not() {
        let object = Object::default().text("name", "a\"b\\c\nd").raw("n", " 3 \n").done();
        assert_eq!(object, r#"{"name":"a\"b\\c\u000ad","n":3}"#);
        assert_eq!(array(["x", "y"]), r#"["x","y"]"#);
        assert_eq!(Object::default().done(), "{}");
    }
}
