//! Checks of the package manifests.

use serde_json::Value;

/// npm cannot install from a subdirectory of a repository, so the root manifest repeats that of the SDK.
#[test]
fn the_root_package_json_mirrors_the_node_sdk() {
    let root = include_str!("../../../package.json").replace("./bindings/node/", "./");
    let [root, sdk] = [&root, include_str!("../../../bindings/node/package.json")];
    for field in ["name", "version", "main", "types", "typesVersions", "exports", "engines", "dependencies"] {
        let value = |manifest| serde_json::from_str::<Value>(manifest).unwrap()[field].take();
        assert_eq!(value(root), value(sdk), "{field}");
    }
}
