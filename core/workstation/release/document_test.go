package release

import (
	"crypto/ed25519"
	"encoding/json"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/teamlist"
)

type testKey struct{ ssh.Signer }

func (k testKey) PublicKey() (ssh.PublicKey, error) { return k.Signer.PublicKey(), nil }

func (k testKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.Signer, namespace)
}

const testTeam = teamlist.Digest("sha256:team")

var testHeader = header{kindPrefix + kindVersion, testTeam, "till", 7}

// signed returns a document, and the name that write would give it.
func signed(t testing.TB, text []byte) (teamlist.File, object) {
	signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	file, err := teamlist.Sign(append(text, '\n'), testKey{signer})
	if err != nil {
		t.Fatal(err)
	}
	return file, testHeader.objectOf(file, ssh.FingerprintSHA256(signer.PublicKey()))
}

func TestDocumentCountsOnlyUnderItsOwnName(t *testing.T) { // R53
	text, _ := json.Marshal(versionDoc{header: testHeader, Version: "v4"})
	file, own := signed(t, text)
	if parsed, valid := parseObject(own.name); !valid || parsed != own {
		t.Fatalf("%s is parsed as %+v", own.name, parsed)
	}
	if s, err := openDocument[versionDoc](testTeam, own, file); err != nil || s.doc.Version != "v4" {
		t.Fatal(s.doc, err)
	}
	for what, name := range map[string]string{
		"release": strings.Replace(own.name, "/till/", "/other/", 1),
		"number":  strings.Replace(own.name, ".7.", ".8.", 1),
		"kind":    strings.Replace(own.name, kindVersion, kindVerdict, 1),
		"signer":  strings.Replace(own.name, own.signer, signerTag("SHA256:other"), 1),
	} {
		moved, _ := parseObject(name)
		if _, err := openDocument[versionDoc](testTeam, moved, file); err == nil {
			t.Errorf("the document counts with another %s", what)
		}
	}
	if _, err := openDocument[versionDoc]("sha256:other", own, file); err == nil {
		t.Error("the document counts for another team")
	}
	changed := teamlist.File(strings.Replace(string(file), "v4", "v5", 1))
	if _, err := openDocument[versionDoc](testTeam, own, changed); err == nil {
		t.Error("a changed document counts")
	}
}

func FuzzDocument(f *testing.F) {
	text, _ := json.Marshal(versionDoc{header: testHeader, Version: "v4"})
	f.Add("releases/till/files.7.0", text)
	f.Add("releases/../version.-1.x.y", []byte(`{"number":"7"}`))
	f.Fuzz(func(t *testing.T, name string, text []byte) {
		if o, valid := parseObject(name); valid && (o.number <= 0 || !strings.HasPrefix(name, shelfPrefix+o.release+"/")) {
			t.Errorf("%q is parsed as %+v", name, o)
		}
		file, o := signed(t, text)
		if s, err := openDocument[versionDoc](testTeam, o, file); err == nil && s.doc.header != testHeader {
			t.Errorf("%q counts as %+v", text, testHeader)
		}
		if _, err := openDocument[versionDoc](testTeam, o, text); err == nil {
			t.Errorf("%q counts without a signature", text)
		}
	})
}
