//! Digests and their cost. The conformance suite compares them with those of the other languages.
#![cfg(feature = "axum")]
#![allow(clippy::unwrap_used)]

use std::process::Command;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use futures_util::FutureExt;
use pg_idempotency::axum::Keyed;
use sha2::{Digest, Sha256};

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";
const MULTIPART: &str = "multipart/form-data; boundary=b";

/// Returns the body's digest, or the status of the rejection.
async fn digest(media: &str, body: impl Into<Body>) -> String {
    let request = Request::post("/").header("Idempotency-Key", "k").header("Content-Type", media);
    match Keyed::<Body>::from_request(request.body(body.into()).unwrap(), &()).await {
        Ok(keyed) => serde_json::to_value(keyed.fingerprint).unwrap()["body"].as_str().unwrap().into(),
        Err(response) => response.status().as_str().into(),
    }
}

fn hash(input: impl AsRef<[u8]>) -> String {
    Sha256::digest(input).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test]
async fn json_is_canonical() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    for (document, canonical) in [
        (" -0.10E+999\n", "-0.10E+999"),
        ("[ { } , [ ] , { \"a\" : [ true , null ] } ]", r#"[{},[],{"a":[true,null]}]"#),
        (r#"{"b":{"y":1,"x":{"q":1,"p":2}},"a":"}","\u0061":",:"}"#, r#"{"a":",:","b":{"x":{"p":2,"q":1},"y":1}}"#),
        (r#"{"a":1,"a ":2,"é":3,"z":4,"":5,"\n":6}"#, r#"{"":5,"\n":6,"\u00e9":3,"a ":2,"a":1,"z":4}"#),
        (r#""\/\u0022\u005C\\u\u0008\u000C\u000a\u000D\u0009\u001F""#, r#""/\"\\\\u\b\f\n\r\t\u001f""#),
        ("\"\x7f😀\\uDC00\\uD800\"", r#""\u007f\ud83d\ude00\udc00\ud800""#),
        (&nested(201), &nested(201)),
    ] {
        assert_eq!(
            digest("Application/Problem+JSON; a=b", document.to_owned()).await,
            format!("json:{}", hash(canonical))
        );
    }
    for invalid in ["", "[1,]", "01", "NaN", "\u{feff}1", "1 2", "\"\n\"", r#""\u12""#, r#""\u+123""#, &nested(202)] {
        assert_eq!(digest(JSON, invalid.to_owned()).await, format!("bytes:{}", hash(invalid)), "{invalid}");
    }
}

/// Mutations reach the scanner with every kind of nearly valid document. serde_json is the reference.
#[tokio::test]
async fn mutated_json_agrees_with_serde() {
    let original = r#" {"b": [1, true, {"d": null, "c": "\"\\\n"}], "a": {"": []}, "e": "x"} "#.as_bytes();
    for position in 0..original.len() {
        for replacement in br#" "\,:[]{}1ab"# {
            let mut document = original.to_vec();
            document[position] = *replacement;
            let expected = match serde_json::from_slice::<serde_json::Value>(&document) {
                Ok(value) => format!("json:{}", hash(value.to_string())),
                Err(_) => format!("bytes:{}", hash(&document)),
            };
            assert_eq!(digest(JSON, document.clone()).await, expected, "{}", document.escape_ascii());
        }
    }
}

/// A xorshift generator of documents, whose output must never change.
struct Documents(u64);

impl Documents {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % limit as u64) as usize
    }

    fn pick(&mut self, choices: &'static str) -> &'static str {
        choices.split('|').nth(self.below(choices.split('|').count())).unwrap()
    }

    fn string(&mut self) -> String {
        let characters = r#"a|a|b|B| |:|}|é|😀|\"|\\|\/|\n|\u0061|\u0000|\ud83d|\uDE00"#;
        let length = if self.below(500) == 0 { 3000 } else { self.below(3) };
        format!("\"{}\"", (0..length).map(|_| self.pick(characters)).collect::<String>())
    }

    fn value(&mut self, depth: usize) -> String {
        let (kind, count) = (self.below(if depth == 0 { 2 } else { 5 }), self.below(5));
        let text = match kind {
            0 => self.pick("0|-0|1.50|1E+2|9007199254740993|true|null").to_owned(),
            1 => self.string(),
            2 => format!("[{}]", (0..count).map(|_| self.value(depth - 1)).collect::<Vec<_>>().join(",")),
            _ => {
                let members = (0..count).map(|_| format!("{} :{}", self.string(), self.value(depth - 1)));
                format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
            }
        };
        text + self.pick("||| |\r\n\t")
    }

    /// One document in four has a wrong byte.
    fn next(&mut self) -> Vec<u8> {
        let mut document = self.value(4).into_bytes();
        if self.below(4) == 0 {
            let at = self.below(document.len());
            document[at] = b"\"\\,:[]{}0 \xff\x7f"[self.below(12)];
        }
        document
    }
}

/// Digests are stored data. The expected value was computed with release 0.17.0.
#[tokio::test]
async fn generated_json_has_the_released_digests() {
    let (mut documents, mut digests) = (Documents(1), String::new());
    for _ in 0..1000 {
        digests += &digest(JSON, documents.next()).await;
    }
    assert_eq!(hash(digests), "714baf383ef378dea1e7e622c2cd6828b390771d1a1316c983a60473d44b17c2");
}

#[tokio::test]
async fn forms_are_canonical() {
    let canonical = "=&a=2&a=1&a-=%3D%2B%20%25z&b=";
    assert_eq!(digest(FORM, "b&&a-==%2b+%z&%61=2&=&a=1").await, format!("form:{}", hash(canonical)));

    let part =
        |parameters, content| format!("--b\r\nContent-Disposition: form-data; {parameters}\r\n\r\n{content}\r\n");
    let parts = [(r#"name="a"; filename="C:\d\é.txt""#, "file"), (r#"name="a"; filename="""#, "field")];
    let form = parts.map(|(parameters, content)| part(parameters, content)).concat() + "--b--\r\n";
    let canonical = format!("a={}&a={}%20text/plain%20%C3%A9.txt", hash("field"), hash("file"));
    assert_eq!(digest(MULTIPART, form.clone()).await, format!("multipart:{}", hash(canonical)));
    assert_eq!(digest(MULTIPART, form[..70].to_owned()).await, "400");
    assert_eq!(digest(MULTIPART, "--b\r\nA:\r\n\r\n\r\n".repeat(100_001) + "--b--").await, "413");
}

#[test]
fn large_body_or_password_is_hashed_on_another_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    let _context = runtime.enter();
    let (_sender, receiver) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || receiver.recv());
    assert!(digest(JSON, vec![b'1'; 1000]).now_or_never().is_some());
    assert!(digest(JSON, vec![b'1'; 100_000]).now_or_never().is_none());
    assert!(digest(JSON, r#"{"password": "tulip7"}"#).now_or_never().is_none());
}

/// A media type, and the start, repeated unit and end of a body.
const COSTLY: [(&str, &str, &str, &str); 7] = [
    (JSON, "[", "0,", "0]"),
    (JSON, "{", "\"\":0,", "\"\":0}"),
    (JSON, "[", "{\"\":0,\"a\":0},", "0]"),
    (JSON, "{\"", "\x7f", "\":0,\"\":0}"),
    (FORM, "", "!&", ""),
    (FORM, "", "!", ""),
    (MULTIPART, "", "--b\r\nContent-Disposition: a; name=a\r\n\r\n\r\n", "--b--"),
];

fn memory(field: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 1024
}

/// Each body is measured in a new process. BODY_MIB sets its size; with `--release --nocapture` this is a benchmark.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn memory_is_at_most_ten_times_the_body() {
    let Ok(case) = std::env::var("CASE") else {
        for case in 0..COSTLY.len() {
            let mut test = Command::new(std::env::current_exe().unwrap());
            assert!(test.args(["memory_is", "--nocapture"]).env("CASE", case.to_string()).status().unwrap().success());
        }
        return;
    };
    let size = std::env::var("BODY_MIB").map_or(1, |size| size.parse::<usize>().unwrap()) << 20;
    let (media, start, unit, end) = COSTLY[case.parse::<usize>().unwrap()];
    let body = [start, &unit.repeat((size - 20) / unit.len()), end].concat();
    let (before, started) = (memory("VmRSS"), std::time::Instant::now());
    let result = digest(media, body).await;
    let extra = memory("VmHWM") - before;
    println!("{media} of {unit:?}: {result:.9}, {:?}, {} KiB", started.elapsed(), extra >> 10);
    // The constant covers the pages of code and stack that are touched for the first time.
    assert!(!result.starts_with("bytes") && extra <= 10 * size + (4 << 20));
}
