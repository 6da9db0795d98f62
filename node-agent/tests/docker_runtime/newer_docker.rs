//! A proxy in front of this machine's Docker daemon that imitates Docker 29. It rejects the API versions that Docker 29
//! rejects, and strips the response fields that were removed up to API version 1.52.

use serde_json::Value;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};

use crate::rig::SOCKET;

/// The minor number of the oldest API version that Docker 29 supports, 1.44.
const OLDEST: u32 = 44;

/// The response fields to strip. Columns: substring of the request path, nested object (`None` for the top level),
/// field names.
const DROPPED: [(&str, Option<&str>, &[&str]); 7] = [
    (
        "/containers/",
        Some("NetworkSettings"),
        &[
            "Bridge",
            "EndpointID",
            "Gateway",
            "GlobalIPv6Address",
            "GlobalIPv6PrefixLen",
            "HairpinMode",
            "IPAddress",
            "IPPrefixLen",
            "IPv6Gateway",
            "LinkLocalIPv6Address",
            "LinkLocalIPv6PrefixLen",
            "MacAddress",
            "SecondaryIPAddresses",
            "SecondaryIPv6Addresses",
        ],
    ),
    ("/containers/", Some("HostConfig"), &["KernelMemory", "KernelMemoryTCP"]),
    ("/containers/", Some("Config"), &["MacAddress", "OnBuild"]),
    (
        "/images/",
        None,
        &[
            "Author",
            "Comment",
            "Container",
            "ContainerConfig",
            "DockerVersion",
            "Parent",
            "VirtualSize",
        ],
    ),
    (
        "/images/",
        Some("Config"),
        &[
            "AttachStderr",
            "AttachStdin",
            "AttachStdout",
            "Domainname",
            "Hostname",
            "Image",
            "OpenStdin",
            "StdinOnce",
            "Tty",
        ],
    ),
    (
        "/info",
        None,
        &[
            "BridgeNfIp6tables",
            "BridgeNfIptables",
            "ClusterAdvertise",
            "ClusterStore",
            "KernelMemory",
            "KernelMemoryTCP",
            "SystemStatus",
        ],
    ),
    ("/events", None, &["from", "id", "status"]),
];

/// Serves proxy connections in the background until the test ends.
pub(crate) fn serve(listener: UnixListener) {
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            // Errors are ignored: a client may disconnect in the middle of a response.
            tokio::spawn(async move { exchange(client).await.ok() });
        }
    });
}

/// Forwards one request and its response, then closes the connection.
async fn exchange(client: UnixStream) -> std::io::Result<()> {
    let (asked, mut answer) = client.into_split();
    let mut asked = BufReader::new(asked);
    let mut head = head(&mut asked).await?;
    let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
    if version(&path).is_some_and(|minor| minor < OLDEST) {
        let refusal = r#"{"message":"client version is too old"}"#;
        let head =
            "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close";
        let text = format!("{head}\r\nContent-Length: {}\r\n\r\n{refusal}", refusal.len());
        return answer.write_all(text.as_bytes()).await;
    }
    // Downgrade to HTTP/1.0, so that the response is not chunked and ends when the connection closes.
    if !head.to_ascii_lowercase().contains("upgrade:") {
        head = head.replacen("HTTP/1.1", "HTTP/1.0", 1);
    }
    let (answered, mut request) = UnixStream::connect(SOCKET).await?.into_split();
    request.write_all(head.as_bytes()).await?;
    let mut answered = BufReader::new(answered);
    tokio::select! {
        done = reply(&path, &mut answered, &mut answer) => done,
        Err(failed) = tokio::io::copy(&mut asked, &mut request) => Err(failed),
    }
}

async fn reply(
    path: &str,
    from: &mut (impl AsyncBufRead + Unpin),
    to: &mut (impl tokio::io::AsyncWrite + Unpin),
) -> std::io::Result<()> {
    let head = head(from).await?;
    if !head.contains("application/json") {
        to.write_all(head.as_bytes()).await?;
        return tokio::io::copy(from, to).await.map(|_| ());
    }
    let sized = |line: &&str| !line.to_ascii_lowercase().starts_with("content-length:");
    let lines: Vec<_> = head.split("\r\n").filter(sized).collect();
    to.write_all(lines.join("\r\n").as_bytes()).await?;
    let mut line = Vec::new();
    while from.read_until(b'\n', &mut line).await? > 0 {
        if let Ok(mut value) = serde_json::from_slice(&line) {
            drop_old(path, &mut value);
            line = format!("{value}\n").into_bytes();
        }
        to.write_all(&line).await?;
        line.clear();
    }
    Ok(())
}

/// Reads an HTTP head, including the empty line that ends it.
async fn head(from: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && from.read_line(&mut head).await? > 0 {}
    Ok(head)
}

/// The minor API version in a request path, such as 41 for `/v1.41/info`.
fn version(path: &str) -> Option<u32> {
    let (version, _) = path.strip_prefix("/v1.")?.split_once('/')?;
    version.parse().ok()
}

fn drop_old(path: &str, answer: &mut Value) {
    if let Value::Array(items) = answer {
        items.iter_mut().for_each(|item| drop_old(path, item));
        return;
    }
    for (part, inner, fields) in DROPPED {
        let object = match inner {
            Some(name) => answer.get_mut(name),
            None => Some(&mut *answer),
        };
        if let Some(Value::Object(object)) = object
            && path.contains(part)
        {
            // Newer Docker versions omit unset fields from `Config`.
            let is_unset = |value: &Value| inner == Some("Config") && value.is_null();
            object.retain(|name, value| !fields.contains(&name.as_str()) && !is_unset(value));
        }
    }
}
