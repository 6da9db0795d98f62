//! SPDY header blocks. All blocks in one direction form a single zlib stream with a preset dictionary.

use std::collections::BTreeMap;

use bytes::Buf as _;
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZFlush};

/// Size limit of a decompressed block. Clients only send three short headers.
const BLOCK_MAX: usize = 4096;
/// The zlib stream header: two bytes of flags, and the dictionary's checksum.
const ZLIB_HEAD: [u8; 6] = [0x78, 0xbb, 0xe3, 0xc6, 0xa7, 0xc2];

/// The first part of the SPDY/3 dictionary (specification, 2.6.10.1). In the dictionary, each word has a length prefix.
const WORDS: &str = "\
    options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,accept-language,\
    accept-ranges,age,allow,authorization,cache-control,connection,content-base,content-encoding,\
    content-language,content-length,content-location,content-md5,content-range,content-type,date,\
    etag,expect,expires,from,host,if-match,if-modified-since,if-none-match,if-range,\
    if-unmodified-since,last-modified,location,max-forwards,pragma,proxy-authenticate,\
    proxy-authorization,range,referer,retry-after,server,te,trailer,transfer-encoding,upgrade,\
    user-agent,vary,via,warning,www-authenticate,method,get,status,200 OK,version,HTTP/1.1,url,\
    public,set-cookie,keep-alive,origin";
/// The rest of the dictionary.
const TAIL: &str = "\
    100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505203 \
    Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 \
    Unauthorized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 Service \
    UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, \
    Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,application/xml,\
    application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,\
    sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";

/// Decompresses the header blocks of one connection.
pub(super) struct Inflater(Box<InflateState>);

impl Default for Inflater {
    fn default() -> Self {
        Self(Box::new(InflateState::new(DataFormat::Raw)))
    }
}

impl Inflater {
    /// Decodes the next header block; `None` if it is corrupt or too long.
    pub(super) fn read(
        &mut self,
        mut block: &[u8],
        is_first: bool,
    ) -> Option<BTreeMap<String, String>> {
        if is_first {
            // The inflate library has no preset dictionary support. Inflating the dictionary first has the same
            // effect.
            self.inflate(&stored(&dictionary()))?;
            block = block.get(ZLIB_HEAD.len()..)?;
        }
        let plain = self.inflate(block)?;
        let mut rest = plain.as_slice();
        let count = rest.try_get_u32().ok()?;
        let mut text = || {
            let length = rest.try_get_u32().ok()? as usize;
            std::str::from_utf8(rest.split_off(..length)?).ok()
        };
        (0..count).map(|_| Some((text()?.to_ascii_lowercase(), text()?.to_owned()))).collect()
    }

    fn inflate(&mut self, mut block: &[u8]) -> Option<Vec<u8>> {
        let (mut plain, mut length) = (vec![0; BLOCK_MAX], 0);
        // Loop, because the library returns early when its window wraps around.
        loop {
            let step = inflate(&mut self.0, block, plain.get_mut(length..)?, MZFlush::Sync);
            block = block.get(step.bytes_consumed..)?;
            length += step.bytes_written;
            if step.bytes_consumed + step.bytes_written == 0 {
                plain.truncate(length);
                return (block.is_empty() && length < BLOCK_MAX).then_some(plain);
            }
        }
    }
}

/// Encodes a SPDY header block with no headers. It ends with an empty deflate block, which makes the client's inflater
/// flush its output.
pub(super) fn none(is_first: bool) -> Vec<u8> {
    let head: &[u8] = if is_first { &ZLIB_HEAD } else { &[] };
    [head, &stored(&[0; 4]), &stored(&[])].concat()
}

/// Encodes bytes as a stored (uncompressed) deflate block.
fn stored(bytes: &[u8]) -> Vec<u8> {
    let [low, high, ..] = bytes.len().to_le_bytes();
    [&[0, low, high, !low, !high], bytes].concat()
}

fn dictionary() -> Vec<u8> {
    let words = WORDS.split(',').flat_map(|word| {
        let [length, ..] = word.len().to_le_bytes();
        [0, 0, 0, length].into_iter().chain(word.bytes())
    });
    words.chain(TAIL.bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dictionary_has_the_checksum_that_clients_name() {
        let (low, high) = dictionary().into_iter().fold((1, 0), |(low, high), byte| {
            let low = (low + u32::from(byte)) % 65521;
            (low, (high + low) % 65521)
        });
        assert_eq!((high << 16 | low).to_be_bytes(), ZLIB_HEAD[2..]);
    }
}
