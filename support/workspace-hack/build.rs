//! Warns of an optimised build that has the features of the tests.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    // The profiles for tests, `dev` and `long`, are those with debug assertions.
    if std::env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_none() {
        println!("cargo::warning=this build has features that only tests need: add `-p message-hub`");
    }
}
