//! Cargo's build script. Redirects the library's calls of `CopyErrorData` to `src/pg/memory/error_copy.rs`.

fn main() {
    println!("cargo::rerun-if-changed=scripts/link.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        println!("cargo::rustc-link-arg-cdylib=-Wl,--wrap=CopyErrorData");
    }
}
