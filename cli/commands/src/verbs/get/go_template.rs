//! `-o go-template`: Go templates, with kubectl's `base64decode` function.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gotmpl::{Template, TemplateError, Value};

use crate::output::error::CliError;

/// Renders a template for an object or a list.
pub(super) fn render(template: &str, object: &serde_json::Value) -> Result<String, CliError> {
    let parsed = Template::new("output").func("base64decode", decode).parse(template);
    let text = parsed.and_then(|parsed| parsed.execute_to_string(&gotmpl::to_value(object)?));
    text.map_err(|error| CliError::Usage(format!("go-template: {error}")))
}

fn decode(arguments: &[Value]) -> gotmpl::Result<Value> {
    let failed = |why| TemplateError::Exec(format!("base64decode: {why}"));
    let [Value::String(coded)] = arguments else {
        return Err(failed("expected one string argument"));
    };
    let bytes = STANDARD.decode(coded.as_bytes()).map_err(|_| failed("not base64"))?;
    let text = String::from_utf8(bytes)
        .map_err(|_| failed("binary data; use -o jsonpath and base64 -d"))?;
    Ok(Value::String(text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_templates_print_what_kubectl_prints() {
        let object =
            serde_json::json!({"data": {"a.b": "aGk=", "c": "aG8="}, "ports": [{"port": 30080}]});
        let cases = [
            (
                r#"{{range $k,$v := .data}}{{$k}}={{$v|base64decode}}{{"\n"}}{{end}}"#,
                Some("a.b=hi\nc=ho\n"),
            ),
            ("{{(index .ports 0).port}}", Some("30080")),
            ("{{if not .spec.paused}}runs{{end}}", Some("runs")),
            ("{{.missing}}", Some("<no value>")),
            ("{{.ports | base64decode}}", None),
            ("{{.ports", None),
        ];
        for (template, expected) in cases {
            assert_eq!(render(template, &object).ok().as_deref(), expected, "{template}");
        }
    }
}
