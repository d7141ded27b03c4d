//! The digest of a multipart form, parsed with the library that axum uses.

use std::convert::Infallible;

use axum::body::Bytes;
use futures_util::{FutureExt, stream};
use sha2::{Digest, Sha256};

use super::form::{Pairs, hex};
use super::password::{self, VALUE_BYTES};
use crate::database::{Detail, Error};
use crate::http::encoding::{content_type, media_type};

const MAX_PARTS: usize = 100_000;

/// Returns the digest, and whether a field is a password.
pub(super) fn digest(content_type: &str, body: Bytes) -> Result<(Sha256, bool), Error> {
    // The whole body is available, so the parser waits only if the form is truncated.
    let Some(Ok(mut parts)) = parse(content_type, body).now_or_never() else {
        return Err(Error::InvalidArgument(Detail::new("the multipart body is malformed")));
    };
    if parts.len() > MAX_PARTS {
        return Err(Error::RequestTooLarge(Detail::new(format!("the request body has more than {MAX_PARTS} parts"))));
    }
    let has_password = parts.iter().any(|part| part.is_password);
    parts.sort_by_key(|part| part.is_file);
    let mut pairs = Pairs::default();
    for part in parts {
        pairs.push(part.name.bytes(), part.value.bytes());
    }
    Ok((pairs.digest(), has_password))
}

struct Part {
    is_file: bool,
    is_password: bool,
    name: String,
    value: String,
}

/// Returns each part with the hash of its content, and for a file also its media type and name. Stops after one part
/// more than the limit.
async fn parse(header: &str, body: Bytes) -> multer::Result<Vec<Part>> {
    let mut form = multer::Multipart::new(stream::iter([Ok::<_, Infallible>(body)]), multer::parse_boundary(header)?);
    let mut parts = Vec::new();
    while parts.len() <= MAX_PARTS
        && let Some(mut field) = form.next_field().await?
    {
        let (mut content, mut start) = (Sha256::new(), Vec::new());
        while let Some(chunk) = field.chunk().await? {
            start.extend(chunk.iter().take(VALUE_BYTES - start.len()));
            content.update(chunk);
        }
        let mut value = hex(content.finalize());
        let file = field.file_name().and_then(|path| path.rsplit(['/', '\\']).next()).unwrap_or_default();
        if !file.is_empty() {
            let media = media_type(content_type(field.headers()).unwrap_or_default());
            value = format!("{value} {} {file}", if media.is_empty() { "text/plain" } else { &media });
        }
        let (is_file, name) = (!file.is_empty(), field.name().unwrap_or_default());
        let is_password = !is_file && password::in_field(name.as_bytes(), &start);
        parts.push(Part { is_file, is_password, name: name.into(), value });
    }
    Ok(parts)
}
