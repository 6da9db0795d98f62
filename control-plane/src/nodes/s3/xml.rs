//! Minimal XML support for S3: reading the text of an element, and escaping.

/// The text of the first element with this name.
pub(super) fn element(xml: &str, name: &str) -> Option<String> {
    let text = xml.split_once(&format!("<{name}>"))?.1.split('<').next()?;
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&amp;", "&"),
    ];
    let decode = |text: String, (entity, plain)| text.replace(entity, plain);
    Some(entities.into_iter().fold(text.to_owned(), decode))
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
