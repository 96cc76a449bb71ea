package team

import (
	"crypto/ed25519"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// keyLineOf returns the same public key for each use of a word. The line has "options" before the key.
func keyLineOf(word, options string) string {
	raw := make(ed25519.PublicKey, ed25519.PublicKeySize)
	copy(raw, word)
	public, _ := ssh.NewPublicKey(raw) // it has the right size
	return strings.TrimSpace(options + " " + signerfile.FullAccessSigner(public).PublicKey)
}

// fp returns the fingerprint of a word's key.
func fp(word string) string { return fingerprintOf(keyLineOf(word, "")) }

func signerOf(word string) wire.Signer {
	key, _ := teamlist.ParseSignerLine(keyLineOf(word, "")) // the line is valid
	return key
}

const onlyID = `command="id"`

// office returns a team in which each person's first key has the person's name:
//   - dana is an administrator, and has added the key "tablet".
//   - mo is a member, and also has the limited key "phone".
//   - stu is limited, and has returned after a removal.
//   - ira has left, and the list keeps the outside key "kept".
func office() *teamdir.View {
	v := &teamdir.View{}
	v.MemberList.Roster = teamlist.Roster{
		Members: []teamlist.Member{
			{Name: "dana", Admin: true, Keys: []string{keyLineOf("dana", "")}},
			{Name: "mo", Keys: []string{keyLineOf("mo", ""), keyLineOf("phone", onlyID)}},
			{Name: "stu", Keys: []string{keyLineOf("stu", onlyID)}},
		},
		FormerKeys:           []teamlist.FormerKey{{MemberName: "ira", Fingerprint: fp("ira"), RemovedAt: time.Unix(100, 0)}},
		ReturnedFingerprints: []string{fp("stu")},
		KeptOutsideKeys:      []string{fp("kept")},
	}

	for _, m := range v.MemberList.Members {
		person := teamdir.Person{Name: m.Name, Admin: m.Admin}
		for _, line := range m.Keys {
			key, _ := teamdir.ParseKey(line) // the line is valid
			person.Keys = append(person.Keys, key)
		}
		v.People = append(v.People, person)
	}

	tablet := teamdir.Key{Fingerprint: fp("tablet"), SignerLine: keyLineOf("tablet", ""), AddedWithFingerprint: fp("dana")}
	v.People[0].Keys = append(v.People[0].Keys, tablet)
	return v
}

// account returns a person at the plane from the words "NAME ROLE DETAIL…". A detail is "locked", "token", a key,
// "KEY<ORIGIN" for a key that another key has added, or "used" if the key before it has logged in.
func account(text string) wire.Person {
	words := strings.Fields(text)
	person := wire.Person{Name: words[0], Role: words[1]}
	for _, word := range words[2:] {
		key, origin, added := strings.Cut(word, "<")
		switch {
		case word == "locked":
			person.Locked = true
		case word == "token":
			person.TokenNames = []string{"token"}
		case word == "used":
			person.Keys[len(person.Keys)-1].LastUsed = &wire.Time{}
		case added:
			person.Keys = append(person.Keys, wire.PersonKey{Fingerprint: fp(key), AddedByKeys: []string{fp(origin)}})
		default:
			person.Keys = append(person.Keys, wire.PersonKey{Fingerprint: fp(key)})
		}
	}

	return person
}

// reportWith returns the report of a machine that has these full signers.
func reportWith(words ...string) (report wire.MachineSigners) {
	for _, word := range words {
		report.Signers = append(report.Signers, wire.ReportedSigner{Fingerprint: fp(word), Kind: wire.SignerFull})
	}
	return report
}
