//! Compiles the launcher that `mcpp bundle` writes.
//!
//! Where it cannot be compiled, its file stays empty: only that command needs it, and reports its absence.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const SOURCE: &str = "src/platform/bundle/launcher.c";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let launcher = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo has not set OUT_DIR")?).join("launcher");
    fs::write(&launcher, [])?;

    if env::var("CARGO_CFG_TARGET_OS")? == "linux"
        && let Err(cause) = compile(&launcher)
    {
        let first_line = cause.to_string().lines().next().unwrap_or_default().to_owned();
        println!("cargo::warning=`mcpp bundle` will not work: cannot compile {SOURCE}: {first_line}");
        fs::write(&launcher, [])?;
    }
    Ok(())
}

fn compile(launcher: &Path) -> Result<(), Box<dyn Error>> {
    let mut compiler = cc::Build::new().cargo_metadata(false).try_get_compiler()?.to_command();
    // Without a C library, the compiler must emit no calls of its functions.
    compiler.args(["-O0", "-ffreestanding", "-fno-stack-protector", "-nostdlib", "-static", "-no-pie", "-s"]);

    let output = compiler.arg(SOURCE).arg("-o").arg(launcher).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(())
}
