package machinecred

import (
	"testing"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/secret"
)

// The test runs random sequences of moves between the credential kinds, new keys, lost requests and answers, and
// changes of the requested kind. The simulated machine keeps the same secrets and keys as agentd keeps on its disk. A
// thief has all bearer secrets, but no key.
func TestMachineIsNeverLockedOutWithMutualTLS(t *testing.T) { // R20, R27
	rapid.Check(t, func(t *rapid.T) {
		first := secret.New("fm_").Digest()
		r := NewRow(first)
		r.RecordSecretUse(first)
		bearers := []secret.Digest{first} // all secrets so far, the newest last
		var key, next secret.Digest       // on the disk of the machine
		has := func(d secret.Digest, of ...secret.Digest) bool { return secret.Match(d, of...) >= 0 }

		current := func() secret.Digest {
			for _, b := range bearers {
				if has(b, r.CurrentSecret) {
					return b
				}
			}
			t.Fatal("the row accepts a secret that the machine does not have")
			return secret.Digest{}
		}

		t.Repeat(map[string]func(*rapid.T){
			"wish": func(t *rapid.T) { r.RequestKind(rapid.SampledFrom([]Kind{NoKind, Bearer, MutualTLS}).Draw(t, "kind")) },
			"key": func(*rapid.T) {
				if next.IsZero() {
					next = secret.New("k").Digest()
				}
			},
			"renew": func(*rapid.T) { r.AuthorizeCertificate(current(), secret.Digest{}, key) },
			"certify": func(*rapid.T) {
				if next.IsZero() {
					return
				}
				if _, _, err := r.AuthorizeCertificate(bearers[len(bearers)-1], key, next); err == ErrSuperseded {
					next = secret.Digest{}
				}
			},
			"use next key": func(t *rapid.T) {
				if s, _ := r.RecordKeyUse(next); (s == Next || s == Current) && rapid.Bool().Draw(t, "answered") {
					key, next = next, secret.Digest{}
				}
			},
			"use key": func(*rapid.T) { r.RecordKeyUse(key) },
			"rotate": func(t *rapid.T) {
				by := r.ClassifySecret(current()) == Current || r.ClassifyKey(key) == Current
				d := secret.New("fm_").Digest()
				if !by || !r.StagedSecret.IsZero() {
					return
				}
				bearers = append(bearers, d) // the secret is on the disk before its digest is sent
				if rapid.Bool().Draw(t, "arrives") {
					if _, err := r.StageSecret(r.Generation+1, d); err != nil {
						t.Fatal(err)
					}
				}
			},
			"use bearer": func(t *rapid.T) { r.RecordSecretUse(rapid.SampledFrom(bearers).Draw(t, "bearer")) },
			"thief": func(t *rapid.T) {
				was := r
				for _, b := range bearers {
					s, _, _ := r.AuthorizeCertificate(b, secret.Digest{}, secret.New("thief").Digest())
					climbs := !was.MTLS.Enabled && was.MTLS.RequestedKind == MutualTLS
					if !climbs && (s == Current || s == Next) {
						t.Fatal("a bearer alone got a certificate for another key")
					}
					r = was
					if was.MTLS.Enabled && has(b, was.CurrentSecret, was.SupersededSecrets[0], was.SupersededSecrets[1]) && (r.ClassifySecret(b) == Current || r.ClassifySecret(b) == Next) {
						t.Fatal("with mutual TLS, a used bearer secret is accepted")
					}
				}
			},
			"": func(t *rapid.T) {
				if r.MTLS.Enabled {
					for _, k := range []secret.Digest{key, next} {
						if s := r.ClassifyKey(k); s == Current || s == Next {
							if got, _, err := r.AuthorizeCertificate(current(), secret.Digest{}, k); err == nil && got == Current {
								return
							}
						}
					}
					t.Fatalf("with mutual TLS, nothing on the disk is accepted: %+v", r.MTLS)
				}

				if s := r.ClassifySecret(current()); s != Current {
					t.Fatalf("without mutual TLS, the standing of the bearer secret is %d", s)
				}
			},
		})
	})
}
