//! Applications: separate sets of namespaces in one cluster, as socket.io-redis' option `key` makes.
//!
//! Keys and requests are named after a namespace's *qualified name*. In the default application it
//! is the namespace's own name. Otherwise it is `/,<application>/<namespace>`. A comma ends the
//! namespace in a Socket.IO packet, so no namespace of a Socket.IO client starts with one. Keys in a
//! Redis contain these names, so they must not change.
//!
//! Invariant: different applications never share a qualified name, whatever their namespaces are.

use std::sync::Arc;

/// The name of the default application.
const DEFAULT: &str = "socket.io";

/// Starts a qualified name that includes an application.
const MARK: char = ',';

/// An application, by name.
#[derive(Debug, Clone)]
pub struct Application(Arc<str>);

impl Application {
    /// An empty name means the default application, as in socket.io-redis.
    pub fn new(name: &str) -> Self {
        Self(if name.is_empty() { DEFAULT } else { name }.into())
    }

    /// Returns the qualified name of a namespace. An invalid name stays invalid.
    pub(crate) fn qualify(&self, namespace: &str) -> String {
        let path = namespace.trim_start_matches('/');
        if namespace.is_empty() || (&*self.0 == DEFAULT && !path.starts_with(MARK)) {
            return namespace.to_owned();
        }
        let escaped = self
            .0
            .replace('%', "%25")
            .replace('/', "%2F")
            .replace('\0', "%00");
        format!("/{MARK}{escaped}/{path}")
    }
}

impl Default for Application {
    fn default() -> Self {
        Self::new(DEFAULT)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_default_application_uses_a_namespaces_own_name() {
        for name in ["", "socket.io"] {
            assert_eq!(Application::new(name).qualify("/chat"), "/chat");
        }
    }

    #[test]
    fn no_namespace_has_the_qualified_name_of_another_applications() {
        let applications = ["socket.io", "a", "a/b", "a%2Fb", ",a", "a\0", "a%00"];
        let namespaces = ["/", "/b", "/b/", "/,a/", "/,a/b", "/,socket.io/,a/"];
        let names: BTreeSet<String> = applications
            .iter()
            .flat_map(|name| namespaces.map(|it| Application::new(name).qualify(it)))
            .collect();
        assert_eq!(names.len(), applications.len() * namespaces.len());
    }
}
