//! Cargo's build script.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

/// The files of the install script, one path per line.
const INSTALL_ORDER: &str = "sql/install_order.txt";

fn main() -> Result<(), Box<dyn Error>> {
    require_server_of_bindings()?;
    println!("cargo::rerun-if-changed={INSTALL_ORDER}");
    let output = Path::new(&env::var("OUT_DIR")?).join("install_script.rs");
    fs::write(output, install_script_macro()?)?;

    // Redirects three functions that cannot survive a lack of memory to `src/pg/memory`.
    if env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        println!("cargo::rustc-link-arg-cdylib=-Wl,--wrap=AllocSetContextCreateInternal");
        println!("cargo::rustc-link-arg-cdylib=-Wl,--wrap=CopyErrorData");
        println!("cargo::rustc-link-arg-cdylib=-Wl,--wrap=__cxa_thread_atexit_impl");
    }
    Ok(())
}

/// `make env` supplies the bindings of one server. Fails if cargo-pgrx was given another, which they could crash.
fn require_server_of_bindings() -> Result<(), &'static str> {
    println!("cargo::rerun-if-env-changed=PGRX_PG_CONFIG_PATH");
    let is_other = |path: String| !path.ends_with("/scripts/pgrx/pg_config");
    if env::var_os("SERVER_PG_CONFIG").is_some()
        && env::var("PGRX_PG_CONFIG_PATH").is_ok_and(is_other)
    {
        return Err(
            "`make env` has chosen the server: omit --pg-config, or run `make env` with that PG_CONFIG",
        );
    }
    Ok(())
}

/// Returns a macro for `src/sql.rs` that declares each file to pgrx. pgrx orders files only by their dependencies, so
/// each file requires the one before it.
///
/// pgrx stores the location of a declaration in the library. With a macro, that is `src/sql.rs` instead of a path in
/// the build directory, and the files' paths are relative to `src`.
fn install_script_macro() -> Result<String, Box<dyn Error>> {
    let mut code = String::from("macro_rules! declare_install_script { () => {\n");
    let mut position = String::from("bootstrap");
    for path in fs::read_to_string(INSTALL_ORDER)?.split_whitespace() {
        // pgrx makes the name part of an identifier.
        let name = path.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        writeln!(
            code,
            r#"pgrx::extension_sql_file!("../{path}", name = "{name}", {position});"#
        )?;
        position = format!(r#"requires = ["{name}"]"#);
    }
    Ok(code + "}}\n")
}
