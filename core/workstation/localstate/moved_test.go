package localstate

import (
	"encoding/pem"
	"errors"
	"net/http/httptest"
	"os"
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestStateIsKeptAfterPlaneMoves(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	roots := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, how := range []string{"follow", "login"} {
		t.Run(how, func(t *testing.T) {
			d, ctx, id := dirs(t), t.Context(), wire.NewMachineID()
			move := func(from *Plane, url string) *Plane {
				var moved error
				if from != nil && how == "follow" {
					moved = from.MoveToURL(ctx, d, url)
				} else {
					_, moved = d.SaveLogin(ctx, url, roots, "SHA256:x", wire.LoginAnswer{SessionToken: "fs_abc", Person: "dana"})
				}
				p, err := d.OpenPlane(url)
				if err := errors.Join(moved, err); err != nil {
					t.Fatal(err)
				}
				return p
			}

			a, argv, head := move(nil, "https://a.example"), []wire.Exact{"backup"}, wire.AuditHead{Seq: 7, Hash: "ab"}
			if err := errors.Join(a.BatchDirs().Records.WriteJSON("first", argv), a.SetVerifiedAuditHead(ctx, head),
				a.RecordURLs(ctx, "", "https://also.example"), a.Links().Save(ctx, Link{MachineID: id, Host: "box"})); err != nil {
				t.Fatal(err)
			}

			key, _ := machinekey.Derive(secret.FromString("seed"), "one")
			if err := a.MachineKeys().writeSigningKey(id, SigningKeyRecord{Key: key.Public()}); err != nil {
				t.Fatal(err)
			}

			b := move(a, "https://b.example")
			if got, err := b.MachineKeys().SigningKey(id); got != key.Public() {
				t.Errorf("unsigned results are accepted at the new URL: the signing key is %q, %v", got, err)
			}

			if got := b.BatchDirs().Records.FileNames(); !slices.Equal(got, []string{"first"}) {
				t.Errorf("the records are %q", got)
			}
			if got := b.VerifiedAuditHead(); got != head {
				t.Errorf("the verified audit entry is %+v", got)
			}
			if u, err := b.URLs(); !slices.Contains(u.Known, "https://also.example") {
				t.Errorf("the known URLs are %q, %v", u.Known, err)
			}

			if err := b.BatchDirs().Records.WriteJSON("second", argv); err != nil {
				t.Fatal(err)
			}
			if got := move(b, "https://a.example").BatchDirs().Records.FileNames(); !slices.Equal(got, []string{"first", "second"}) {
				t.Errorf("after the plane has moved back, the records are %q", got)
			}
			if err := errors.Join(os.WriteFile(b.filePath(teamChainedFile), nil, 0o600), os.Remove(b.filePath(signingKeyDir, id))); err != nil {
				t.Fatal(err)
			}

			if again := move(nil, "https://b.example"); Exists(again.filePath(signingKeyDir, id)) {
				t.Error("another login restored a signing key that the team had replaced")
			}
		})
	}
}

func TestOnlyUnusedAdmissionsFollowPlane(t *testing.T) { // R7
	for audienceKey, want := range map[string]string{"": "secret key", "joined": " "} {
		from, to := &Plane{dir: t.TempDir()}, &Plane{dir: t.TempDir()}
		id := wire.NewMachineID()
		err := errors.Join(
			from.MachineKeys().writeAudienceKey(id, AudienceKeyRecord{MachineName: "box", Value: audienceKey}),
			from.Admissions().Save(id, Admission{SealSecret: secret.FromString("secret"), PrivateAgeKey: secret.FromString("key")}),
			to.MachineKeys().copyAudienceKeys(from),
		)
		if err != nil {
			t.Fatal(err)
		}

		copied, err := to.Admissions().Get(id)
		if got := copied.SealSecret.Reveal() + " " + copied.PrivateAgeKey.Reveal(); err != nil || got != want {
			t.Errorf("encryption key %q: got %q, %v; want %q", audienceKey, got, err, want)
		}
	}
}
