//! The ways in which the credentials in effect differ from the files, and from those of the other members.

use std::collections::BTreeMap;

use ticketing_cluster::SecretDifferences;

use crate::admin::state::Admin;
use crate::credentials::failure::Failure;

/// One cause, such as an unmounted volume, can affect hundreds of files.
const MAX_WARNINGS: usize = 10;

/// How the warnings list the differences from other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// One line for each member and difference. Scripts search `/status` for these lines.
    ByMember,
    /// One line for each secret or file, for the banner of the status page.
    ByCause,
}

impl Listing {
    /// Describes the differences, each of which is the name of a member and what differs.
    pub(crate) fn describe<'a>(self, differences: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
        let line = |subject: &str, members: &[&str]| match members {
            [member] => format!("Member {member} has a different {subject}"),
            _ => format!("Members {} have a different {subject}", members.join(", ")),
        };
        if self == Self::ByMember {
            return differences.map(|(member, subject)| line(subject, &[member])).collect();
        }
        let mut by_subject = BTreeMap::<_, Vec<_>>::new();
        for (member, subject) in differences {
            by_subject.entry(subject).or_default().push(member);
        }
        by_subject.iter().map(|(subject, members)| line(subject, members)).collect()
    }
}

/// The reachable members whose secrets or CAs differ from this node's, by name.
pub(crate) fn differing_members(admin: &Admin) -> BTreeMap<String, SecretDifferences> {
    let mut members =
        admin.cluster.as_ref().map(|it| it.state().borrow().secrets.clone()).unwrap_or_default();
    members.retain(|_, differences| !differences.is_empty());
    members
}

/// Operator warnings, most urgent first.
pub(crate) fn warnings(admin: &Admin, listing: Listing) -> Vec<String> {
    let credentials = &admin.shared.credentials;
    let mut warnings: Vec<_> = credentials.active().failures.iter().map(Failure::warning).collect();
    warnings.extend(credentials.active().names.warning());
    let members = differing_members(admin);
    let differences =
        members.iter().flat_map(|(member, it)| it.keys().map(move |label| (&**member, &**label)));
    // The warning about a member that lacks a value of a secret already explains why that secret differs.
    let is_explained = |label: &str| {
        listing == Listing::ByCause && admin.cluster.as_ref().is_some_and(|it| it.reports_lack(label))
    };
    warnings.extend(listing.describe(differences.filter(|(_, label)| !is_explained(label))));
    warnings
        .extend(credentials.ignored().into_iter().map(|(path, cause)| format!("{} {cause}", path.display())));
    warnings.extend(credentials.active().ca_warning.clone());
    if warnings.len() > MAX_WARNINGS + 1 {
        let omitted = warnings.drain(MAX_WARNINGS..).count();
        warnings.push(format!("Further warnings about secrets and certificates: {omitted}"));
    }
    warnings
}
