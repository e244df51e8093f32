//! The members as the rest of the agent sees them: a list that is cheap to copy and to change.

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::member::{Member, MemberStatus};

type ByName = OrdMap<Arc<str>, Arc<Member>>;

/// All members by name. A clone shares all unchanged data, so a change costs the same in a cluster of three
/// as in one of a thousand. Servers and failed members are also indexed separately, because most readers need
/// only those.
#[derive(Clone, Default)]
pub struct MemberList {
    all: ByName,
    servers: ByName,
    failed: ByName,
}

impl MemberList {
    /// All members by name.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.all.values().map(|member| &**member)
    }

    /// The members that are tagged as servers, whatever their status, ordered by name.
    pub fn servers(&self) -> impl Iterator<Item = &Member> {
        self.servers.values().map(|member| &**member)
    }

    /// The members that have failed, by name.
    pub fn failed(&self) -> impl Iterator<Item = &Member> {
        self.failed.values().map(|member| &**member)
    }

    pub fn get(&self, name: &str) -> Option<&Member> {
        self.all.get(name).map(|member| &**member)
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Copies the members into a vector, for callers that iterate over them many times.
    pub fn to_vec(&self) -> Vec<Member> {
        self.iter().cloned().collect()
    }

    /// Whether both are unchanged clones of the same list. `false` does not imply that their contents differ.
    pub fn is_same(&self, other: &Self) -> bool {
        self.all.ptr_eq(&other.all)
    }

    /// The members whose names were not in an earlier copy.
    pub fn added_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a Member> {
        before.all.diff(&self.all).filter_map(|change| match change {
            DiffItem::Add(_, member) => Some(&**member),
            DiffItem::Update { .. } | DiffItem::Remove(..) => None,
        })
    }

    pub(crate) fn set(&mut self, name: Arc<str>, member: Member) {
        let member = Arc::new(member);
        let parts = [
            (member.is_server(), &mut self.servers),
            (member.status == MemberStatus::Failed, &mut self.failed),
        ];
        for (belongs, part) in parts {
            if belongs {
                part.insert(name.clone(), member.clone());
            } else if part.contains_key(&*name) {
                part.remove(&*name);
            }
        }
        self.all.insert(name, member);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        for part in [&mut self.all, &mut self.servers, &mut self.failed] {
            part.remove(name);
        }
    }
}

impl FromIterator<Member> for MemberList {
    fn from_iter<T: IntoIterator<Item = Member>>(members: T) -> Self {
        let mut list = Self::default();
        for member in members {
            list.set(member.name.as_str().into(), member);
        }
        list
    }
}

impl PartialEq for MemberList {
    fn eq(&self, other: &Self) -> bool {
        self.is_same(other) || self.iter().eq(other.iter())
    }
}

impl fmt::Debug for MemberList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::{Member, MemberList, MemberStatus};

    fn member(name: &str, role: &str, status: MemberStatus) -> Member {
        let (name, address) = (name.to_owned(), [10, 0, 0, 1].into());
        let tags = [("role".to_owned(), role.to_owned())].into();
        Member { name, address, port: 8301, tags, status, incarnation: 1 }
    }

    fn names<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<&'a str> {
        members.map(|member| member.name.as_str()).collect()
    }

    #[test]
    fn indexes_follow_changes_and_clones_are_unaffected() {
        let (alive, failed) = (MemberStatus::Alive, MemberStatus::Failed);
        let mut list: MemberList =
            [member("b", "consul", failed), member("a", "consul", alive), member("c", "node", failed)]
                .into_iter()
                .collect();
        let before = list.clone();
        assert!(before.is_same(&list));
        assert_eq!((names(list.iter()), names(list.servers())), (vec!["a", "b", "c"], vec!["a", "b"]));
        assert_eq!(names(list.failed()), ["b", "c"]);

        list.set("b".into(), member("b", "node", alive));
        list.remove("c");
        assert_eq!((names(list.iter()), names(list.servers())), (vec!["a", "b"], vec!["a"]));
        assert_eq!((names(list.failed()), list.len()), (vec![], 2));
        assert_eq!(list.get("b").map(|member| member.status), Some(alive));
        assert_eq!(names(before.failed()), ["b", "c"], "the clone is unchanged");
        assert!(!before.is_same(&list) && before != list);
        list.set("d".into(), member("d", "node", alive));
        assert_eq!(names(list.added_since(&before)), ["d"]);
    }
}
