//! The attribute `needs_redis`. A running test cannot report that it is skipped, so the decision is
//! made when it is compiled.

use proc_macro::TokenStream;

/// Ignores a test if `redis-server` is not installed. Put it above `#[test]`.
#[proc_macro_attribute]
pub fn needs_redis(_: TokenStream, test: TokenStream) -> TokenStream {
    if cfg!(has_redis) {
        return test;
    }
    // A slow test has a second `ignore`. The first gives the reason.
    let ignore = r#"
        #[allow(unused_attributes)]
        #[ignore = "needs redis-server, which is not on the PATH"]
    "#;
    let mut tokens: TokenStream = ignore.parse().expect("they are attributes");
    tokens.extend(test);
    tokens
}
