package storage

import (
	"crypto/ed25519"
	"encoding/json"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/release/history"
)

type testKey struct{ ssh.Signer }

func (k testKey) PublicKey() (ssh.PublicKey, error) { return k.Signer.PublicKey(), nil }

func (k testKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.Signer, namespace)
}

const testTeam = teamlist.Digest("sha256:team")

var testHeader = history.Header{Kind: history.KindPrefix + history.KindVersion, Team: testTeam, Release: "till", Number: 7}

// signed returns a document, and the name that write would give it.
func signed(t testing.TB, text []byte) (teamlist.SignedFile, history.Object) {
	signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	file, err := teamlist.Sign(append(text, '\n'), testKey{signer})
	if err != nil {
		t.Fatal(err)
	}
	return file, testHeader.ObjectOf(file, ssh.FingerprintSHA256(signer.PublicKey()))
}

func TestDocumentCountsOnlyUnderItsOwnName(t *testing.T) { // R53
	text, _ := json.Marshal(history.VersionDoc{Header: testHeader, Version: "v4"})
	file, own := signed(t, text)
	if parsed, valid := history.ParseObject(own.Name); !valid || parsed != own {
		t.Fatalf("%s is parsed as %+v", own.Name, parsed)
	}

	if s, err := VerifyAndParseDocument[history.VersionDoc](testTeam, own, file); err != nil || s.Doc.Version != "v4" {
		t.Fatalf(`got Doc %v, error %v; want Doc.Version = "v4" and no error`, s.Doc, err)
	}

	for what, name := range map[string]string{
		"release": strings.Replace(own.Name, "/till/", "/other/", 1),
		"number":  strings.Replace(own.Name, ".7.", ".8.", 1),
		"kind":    strings.Replace(own.Name, history.KindVersion, history.KindVerdict, 1),
		"signer":  strings.Replace(own.Name, own.SignerTag, history.SignerTag("SHA256:other"), 1),
	} {
		moved, _ := history.ParseObject(name)
		if _, err := VerifyAndParseDocument[history.VersionDoc](testTeam, moved, file); err == nil {
			t.Errorf("the document counts with another %s", what)
		}
	}

	if _, err := VerifyAndParseDocument[history.VersionDoc]("sha256:other", own, file); err == nil {
		t.Error("the document counts for another team")
	}

	changed := teamlist.SignedFile(strings.Replace(string(file), "v4", "v5", 1))
	if _, err := VerifyAndParseDocument[history.VersionDoc](testTeam, own, changed); err == nil {
		t.Error("a changed document counts")
	}
}

func FuzzDocument(f *testing.F) {
	text, _ := json.Marshal(history.VersionDoc{Header: testHeader, Version: "v4"})
	f.Add("releases/till/files.7.0", text)
	f.Add("releases/../version.-1.x.y", []byte(`{"number":"7"}`))

	f.Fuzz(func(t *testing.T, name string, text []byte) {
		if o, valid := history.ParseObject(name); valid && (o.RevisionNumber <= 0 || !strings.HasPrefix(name, history.ShelfPrefix+o.Release+"/")) {
			t.Errorf("%q is parsed as %+v", name, o)
		}
		file, o := signed(t, text)
		if s, err := VerifyAndParseDocument[history.VersionDoc](testTeam, o, file); err == nil && s.Doc.Header != testHeader {
			t.Errorf("%q counts as %+v", text, testHeader)
		}
		if _, err := VerifyAndParseDocument[history.VersionDoc](testTeam, o, text); err == nil {
			t.Errorf("%q counts without a signature", text)
		}
	})
}
