//! The assumptions behind the interposition of `getrandom`.
//!
//! Version 0.2 of the crate `getrandom` (that of rand 0.8) makes the system call itself, past the
//! symbol that this crate takes over. One dependency that brings it back would make histories
//! differ, rarely at first. So nothing that is simulated may depend on it. The TLS to a Redis does,
//! and no Redis is simulated. `snow` could use `ring`, which is why the lock file has that; here it
//! does not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use headcount_simulations::entropy;
use toml::Value;

/// A package of the lock file: name and version.
type Package = (String, String);

/// Packages that are not simulated, whose dependencies are not followed.
const NOT_SIMULATED: [&str; 4] = ["rcgen", "redis", "ring", "rustls"];

#[test]
fn nothing_that_is_simulated_depends_on_getrandom_0_2() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../Cargo.lock");
    let lock: Value = toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let dependencies = dependencies(&lock);
    let root = dependencies
        .keys()
        .find(|(name, _)| name == "headcount-simulations")
        .unwrap()
        .clone();

    // Each package with the one that led to it.
    let mut reached: BTreeMap<Package, Option<Package>> = BTreeMap::from([(root.clone(), None)]);
    let mut queue = VecDeque::from([root]);
    while let Some(package) = queue.pop_front() {
        for dependency in &dependencies[&package] {
            if !NOT_SIMULATED.contains(&dependency.0.as_str()) && !reached.contains_key(dependency)
            {
                reached.insert(dependency.clone(), Some(package.clone()));
                queue.push_back(dependency.clone());
            }
        }
    }
    let versions = |name: &str| {
        reached
            .keys()
            .filter(|package| package.0 == name)
            .cloned()
            .collect::<Vec<_>>()
    };
    for package in versions("getrandom") {
        let path: Vec<_> =
            std::iter::successors(Some(&package), |package| reached[*package].as_ref()).collect();
        assert!(
            !package.1.starts_with("0.2."),
            "it is needed by way of {path:?}"
        );
    }
    assert!(
        !versions("getrandom").is_empty() && !versions("chitchat").is_empty(),
        "the lock file was not understood"
    );
}

/// The dependencies of each package. The lock file gives a dependency's version only if its name is
/// ambiguous.
fn dependencies(lock: &Value) -> BTreeMap<Package, BTreeSet<Package>> {
    let packages = lock["package"].as_array().unwrap();
    let text = |value: &Value, key: &str| value[key].as_str().unwrap().to_owned();
    let all: Vec<Package> = packages
        .iter()
        .map(|package| (text(package, "name"), text(package, "version")))
        .collect();
    let resolve = |dependency: &Value| {
        let mut parts = dependency.as_str().unwrap().split(' ');
        let (name, version) = (parts.next().unwrap(), parts.next());
        let is_match = |package: &&Package| {
            package.0 == name && version.is_none_or(|version| package.1 == version)
        };
        all.iter().find(is_match).unwrap().clone()
    };
    let needs = |package: &Value| {
        let listed = package.get("dependencies").and_then(Value::as_array);
        listed.into_iter().flatten().map(resolve).collect()
    };
    all.iter()
        .cloned()
        .zip(packages.iter().map(needs))
        .collect()
}

#[test]
fn system_randomness_is_interposed() {
    assert!(entropy::is_interposed());
}
