// Package teamlist defines the chain of signed member lists that decides who has access to a team's machines. Workstations,
// machines and the built-in depot all verify it with this package.
//
// # Invariants (R46)
//
//  1. The digest of the first list is the team's identity. Every other list names the digests of the lists before it, and
//     counts only if its signer is an administrator in each of them. A list with several of them joins a fork.
//  2. A party that holds a list accepts only a descendant of it.
//  3. Every key comes from the list, or from a KeyAddition by a key that has all rights. An added key has all rights too,
//     except that it signs no list, so an addition narrows no key. Removing or narrowing a key ends all that it added, also
//     where nobody else has heard of them.
//  4. No text is parsed before its signature or its digest has shown where it comes from.
//  5. A party needs only the text of its list, the first list, and the History. A new party starts from these, the pin, if
//     all lists do not fit into one text. It has no other source for the pin than for a first list.
//  6. A party that is far behind gets the lists in steps of a bounded size. It verifies each step, and keeps the result
//     apart. No list of a step is in force before an update names the last one, so withholding a step grants nothing.
//  7. No limit refuses a list that only removes or narrows.
//
// The chain cannot show that it has no later list. A party that has not heard of a removal believes the removed
// administrator, and can end up on her branch of a fork. MergeFork joins the branches, if someone is an administrator of both.
//
// # A fork without a common administrator
//
// If nobody is an administrator on both sides, each workstation stays on the side that it saw first. Users then
// delete the other side's files, and reclaim its machines with fleet team sync --take-over.
//
// # A full history
//
// An administrator recreates the team, and its machines stay installed:
//
//	fleet team forget --keep-machines
//	fleet team init ~/new-team
//	fleet team add mo --key mo.pub --invite mo.invite    # for each member
//	fleet team sync --take-over
//
// The package must not know where lists are stored, or how they travel. agentd links it, so it must stay small.
//
// # The size of a team
//
// The history has limits. fleet team add warns at 75% of one, and fails beyond it. You can always remove or restrict
// keys.
//
// The limits allow roughly 800 Ed25519 or 160 RSA keys, and 700 changes to a team with 30 RSA keys.
//
// # No administrator has a key left
//
// Only an administrator can continue the chain of member lists, so without one you need a new team. Any full member
// can create it, because machines already trust their key.
//
// First lock any attacker out of the plane (planed recover-owner --lock-others). On the depot's host, replace the
// signers with that member's key, and remove the old team. If the depot serves other teams, remove only the old
// team's key and file.
//
//	install -m 644 mo.pub /etc/fleet-depot/signers && rm /var/lib/fleet-depot/teams/*
//
// That member then creates a new team, using --since to exclude what the attacker signed:
//
//	fleet team forget --keep-machines --since 2d
//	fleet team init ~/new-team
//	fleet team sync --take-over --exact
//
// Re-add colleagues and jobs. Releases and images do not carry over: run fleet release rm for each release, and
// republish it.
package teamlist
