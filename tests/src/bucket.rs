//! An S3 server with one object, uploaded in parts. It checks the signature of each request.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use ring::{digest, hmac};

/// The secret key that the server knows.
pub const SECRET: &str = "open sesame";

/// Serves at an address of this machine until the test ends. Returns the endpoint.
#[must_use]
pub fn serve(address: &str) -> String {
    let listener = TcpListener::bind((address, 0)).expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        let mut bucket = Bucket::default();
        for stream in listener.incoming().flatten() {
            // The client reports a broken connection.
            drop(bucket.answer(&stream));
        }
    });
    endpoint
}

#[derive(Default)]
struct Bucket {
    parts: Vec<Vec<u8>>,
    object: Vec<u8>,
}

impl Bucket {
    fn answer(&mut self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> = (&mut reader)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let headers: BTreeMap<_, _> = head
            .iter()
            .filter_map(|line| line.split_once(": "))
            .collect();
        let mut body = vec![
            0;
            headers
                .get("content-length")
                .map_or(0, |length| length.parse().expect("a length"))
        ];
        reader.read_exact(&mut body)?;
        let words: Vec<&str> = head[0].split(' ').collect();
        let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
        let (status, said): (_, &[u8]) = match (words[0], query) {
            _ if !is_signed(&format!("{}\n{path}\n{query}", words[0]), &headers, &body) => {
                (403, b"<Code>SignatureDoesNotMatch</Code>")
            }
            ("GET", "") => (200, &self.object),
            ("POST", "uploads=") => (200, b"<UploadId>a+b</UploadId>"),
            ("PUT", _)
                if query == format!("partNumber={}&uploadId=a%2Bb", self.parts.len() + 1) =>
            {
                self.parts.push(body);
                (200, b"")
            }
            ("POST", "uploadId=a%2Bb") => {
                let listed = String::from_utf8_lossy(&body)
                    .matches("<ETag>\"e\"")
                    .count();
                self.object = std::mem::take(&mut self.parts)[..listed].concat();
                (200, b"<CompleteMultipartUploadResult/>")
            }
            _ => (400, b""),
        };
        write!(
            stream,
            "HTTP/1.1 {status} \r\netag: \"e\"\r\ncontent-length: {}\r\n\r\n",
            said.len()
        )?;
        stream.write_all(said)
    }
}

fn is_signed(request: &str, headers: &BTreeMap<&str, &str>, body: &[u8]) -> bool {
    let hash = |bytes: &[u8]| hex::encode(digest::digest(&digest::SHA256, bytes));
    let fields: BTreeMap<_, _> = headers["authorization"]
        .split([' ', ','])
        .filter_map(|field| field.split_once('='))
        .collect();
    let (names, scope) = (
        fields["SignedHeaders"],
        fields["Credential"].split_once('/').expect("a scope").1,
    );
    let signed: String = names
        .split(';')
        .map(|name| format!("{name}:{}\n", headers[name]))
        .collect();
    let canonical = hash(format!("{request}\n{signed}\n{names}\n{}", hash(body)).as_bytes());
    let text = format!(
        "AWS4-HMAC-SHA256\n{}\n{scope}\n{canonical}",
        headers["x-amz-date"]
    );
    let mut key = format!("AWS4{SECRET}").into_bytes();
    for part in scope.split('/').chain([&*text]) {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
            .as_ref()
            .to_vec();
    }
    hex::encode(&key) == fields["Signature"]
}
