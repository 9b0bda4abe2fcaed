//! The release that a process runs.

/// The version of this build.
pub(crate) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The oldest release that can share a cluster with this one.
const OLDEST_PEER: [u32; 3] = [0, 9, 0];

/// Checks that a member of this version can share a cluster with this build. An error is a message for the operator.
pub(crate) fn check_release(member: &str, version: &str) -> Result<(), String> {
    let numbers = version.split(['.', '-', '+']).map_while(|number| number.parse::<u32>().ok());
    if numbers.ge(OLDEST_PEER) {
        return Ok(());
    }
    let [major, minor, patch] = OLDEST_PEER;
    Err(format!(
        "member {member} runs release {version}, which cannot share a cluster with this one: upgrade through \
         {major}.{minor}.{patch}, or stop all members before you start this release"
    ))
}

#[test]
fn versions_are_compared_as_numbers() {
    for version in [RELEASE, "0.9.0", "0.9.10", "0.10.0-rc.1", "0.11.0", "1.0.0"] {
        assert_eq!(check_release("a", version), Ok(()));
    }
    for version in ["0.1.0", "0.7.2", "0.8.0", "0.8.10", "0.8.0+build.9"] {
        assert!(check_release("a", version).unwrap_err().contains("upgrade through 0.9.0"));
    }
}
