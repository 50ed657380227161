//! Name lists: arguments that accept one or more room, socket or node names.

use std::sync::Arc;

/// One name, or a list of them: `to("game-1")` and `to(["game-1", "game-2"])` both work.
pub trait Names {
    /// Returns the names, in order.
    fn names(self) -> Vec<String>;
}

macro_rules! impl_single_name {
    ($($type:ty),*) => {$(
        impl Names for $type {
            fn names(self) -> Vec<String> {
                vec![self.into()]
            }
        }
    )*};
}

impl_single_name!(&str, &String, String);

impl Names for Arc<str> {
    fn names(self) -> Vec<String> {
        (*self).names()
    }
}

impl Names for &Arc<str> {
    fn names(self) -> Vec<String> {
        (**self).names()
    }
}

impl<T: AsRef<str>, const N: usize> Names for [T; N] {
    fn names(self) -> Vec<String> {
        self[..].names()
    }
}

impl<T: AsRef<str>> Names for &[T] {
    fn names(self) -> Vec<String> {
        self.iter().map(|name| name.as_ref().to_owned()).collect()
    }
}

impl<T: AsRef<str>> Names for Vec<T> {
    fn names(self) -> Vec<String> {
        self[..].names()
    }
}

impl<T: AsRef<str>> Names for &Vec<T> {
    fn names(self) -> Vec<String> {
        self[..].names()
    }
}
