//! The bodies of the fuzz targets. Each module has `check`, which panics if an input breaks an invariant, and `seeds`,
//! which derives inputs from the fixtures.
//!
//! mcpp's unit tests include this file, so they compile the checks and run the seeds.

pub mod decoders;
mod events;
pub mod expressions;
mod fixtures;
pub mod parse_extract;
pub mod relay_scanner;
pub mod source_protocols;
pub mod spool_segments;

/// Creates the directory `$MCPP_SEEDS` with a file for each seed, unless it exists.
pub fn write_seeds(seeds: fn() -> Vec<Vec<u8>>) {
    let Ok(directory) = std::env::var("MCPP_SEEDS") else { return };
    if std::fs::create_dir(&directory).is_ok() {
        for (at, seed) in seeds().iter().enumerate() {
            std::fs::write(format!("{directory}/{at}"), seed).unwrap();
        }
    }
}

#[cfg(test)]
mod tests {
    macro_rules! seeds_pass {
        ($($target:ident),*) => {$(
            #[test]
            fn $target() {
                let seeds = super::$target::seeds();
                assert!(seeds.len() >= 10, "fixtures are missing");
                seeds.iter().step_by(seeds.len().div_ceil(500)).for_each(|seed| super::$target::check(seed));
            }
        )*};
    }

    seeds_pass!(decoders, expressions, parse_extract, relay_scanner, source_protocols, spool_segments);
}
