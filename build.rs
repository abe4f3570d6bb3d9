//! Compiles the launcher that `mcpp bundle` writes, and its counterpart in the binary.
//!
//! Where they cannot be compiled, the launcher's file stays empty: only that command needs it, and reports its absence.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const LAUNCHER: &str = "src/mcp/bundle/launcher.c";
const LOADER_VARIABLES: &str = "src/mcp/bundle/loader_variables.c";

/// Without a C library, the compiler must emit no calls of its functions.
const FREESTANDING: &[&str] =
    &["-O0", "-ffreestanding", "-fno-stack-protector", "-nostdlib", "-static", "-no-pie", "-s"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={LAUNCHER}");
    println!("cargo::rerun-if-changed={LOADER_VARIABLES}");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo has not set OUT_DIR")?);
    let (launcher, object) = (out.join("launcher"), out.join("loader_variables.o"));

    if env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        match compile(LAUNCHER, FREESTANDING, &launcher)
            .and_then(|()| compile(LOADER_VARIABLES, &["-c"], &object))
        {
            Ok(()) => {
                println!("cargo::rustc-link-arg-bins={}", object.display());
                return Ok(());
            }
            Err(cause) => println!("cargo::warning=`mcpp bundle` will not work: {cause}"),
        }
    }
    Ok(fs::write(launcher, [])?)
}

fn compile(source: &str, flags: &[&str], target: &Path) -> Result<(), Box<dyn Error>> {
    let mut compiler = cc::Build::new().cargo_metadata(false).try_get_compiler()?.to_command();
    let output = compiler.args(flags).arg(source).arg("-o").arg(target).output()?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cannot compile {source}: {}", errors.lines().next().unwrap_or_default()).into());
    }
    Ok(())
}
