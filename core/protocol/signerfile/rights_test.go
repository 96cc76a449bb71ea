package signerfile

import (
	"crypto/ed25519"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRightsToFilesAndReleasesAreStoredAndNarrowed(t *testing.T) { // R37
	public, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}

	key := func(script string, files bool, releases ...string) wire.Signer {
		s := FullAccessSigner(public)
		s.OrdersOnly = true
		s.Limits = &wire.SignerLimits{
			AllowFiles:          files,
			PublishableReleases: releases,
			AllowedScripts:      []wire.AllowedScript{{SHA256: wire.ScriptDigest([]byte(script)), Name: script}},
		}
		return s
	}

	wide := key("deploy.sh", true, "os", "till")
	if read, _, err := ParseStrict(Format([]wire.Signer{wide})); err != nil || !read[0].SameRights(wide) {
		t.Errorf("the key is read as %v: %v", read, err)
	}

	for _, narrow := range []wire.Signer{key("deploy.sh", false, "os", "till"), key("deploy.sh", true, "till")} {
		if both, _ := IntersectRights(wide, narrow); wide.SameRights(narrow) || !both.SameRights(narrow) {
			t.Errorf("the common rights are %q, want %q", DescribeRightsAndScope(both), DescribeRightsAndScope(narrow))
		}
	}

	if both, _ := IntersectRights(FullAccessSigner(public), wide); !both.SameRights(wide) {
		t.Errorf("a full key narrows to %q", DescribeRightsAndScope(both))
	}
	if both, _ := IntersectRights(wide, key("other.sh", true)); !both.HasAllowlist() {
		t.Error("a key without a script may run everything")
	}
}
