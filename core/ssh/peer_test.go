package ssh

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestKnownKeyOfOtherTypeIsEvidence(t *testing.T) { // R2
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	other, otherErr := ssh.NewPublicKey(&private.PublicKey)
	presented, presentedErr := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err := errors.Join(otherErr, presentedErr); err != nil {
		t.Fatal(err)
	}

	type lines = []hostkey.KnownHostsLine
	search := &fingerprintSearch{stateByServer: map[hostkey.ServerID]searchState{{}: {triedAlgorithms: []string{other.Type()}}}}
	for _, tt := range []struct {
		name string
		peer *Peer
		want []string
	}{
		{"only another type", &Peer{knownHostsLines: lines{{Key: other}}}, []string{hostkey.EvidenceDifferentKey}},
		{"beside a matching key", &Peer{knownHostsLines: lines{{Key: other}, {Key: presented}}}, []string{hostkey.EvidenceSameKey}},
		{"of another port", &Peer{knownHostsLines: lines{{Key: other, MatchedWithoutPort: true}}}, nil},
		{"of an authority", &Peer{knownHostsLines: lines{{Key: other, Marker: "cert-authority"}}}, nil},
		{"a pin chose the type", &Peer{knownHostsLines: lines{{Key: other}}, pins: []hostkey.Pin{{Type: presented.Type()}}}, nil},
		{"a fingerprint chose the type", &Peer{knownHostsLines: lines{{Key: other}}, fingerprintSearch: search}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.peer.Config = new(sshconfig.Config)
			tt.peer.CheckHostKey(presented) // the evidence precedes any verdict on the pin

			var got []string
			for _, e := range tt.peer.KnownHostsEvidence {
				got = append(got, e.Kind)
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("got the evidence %v, want %v", got, tt.want)
			}
		})
	}
}
