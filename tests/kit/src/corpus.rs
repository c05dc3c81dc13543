//! Collects the inputs of ordinary tests, from which `./dev fuzz` starts.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

/// Longer inputs slow the fuzzer down, and rarely reach more code.
const INPUT_BYTES_MAX: usize = 32 << 10;

/// Adds `input` to the corpus of this fuzz target, if `FUZZ_CORPUS` names the corpora's folder.
pub fn keep_for_fuzzer(target: &str, input: &[u8]) {
    let corpora = std::env::var_os("FUZZ_CORPUS").filter(|_| input.len() <= INPUT_BYTES_MAX);
    let Some(corpora) = corpora else {
        return;
    };
    let (folder, mut name) = (Path::new(&corpora).join(target), DefaultHasher::new());
    input.hash(&mut name);
    fs::create_dir_all(&folder).expect("the folder is writable");
    let file = folder.join(format!("{:016x}", name.finish()));
    fs::write(file, input).expect("the folder is writable");
}
