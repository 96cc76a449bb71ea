package enroll

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
)

const id = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa"

// fakePlane answers each poll with the next function in `polls`, and repeats the last one.
type fakePlane struct {
	asked   wire.EnrollRequest
	polls   []func() (wire.EnrollPollAnswer, error)
	at      []time.Time
	badPoll bool
}

func (p *fakePlane) Enroll(_ context.Context, r wire.EnrollRequest) (wire.EnrollAnswer, error) {
	p.asked = r
	return wire.EnrollAnswer{Code: "ABCD-EFGH", ApprovalURL: "https://plane/approve", ExpiresS: 600, PollIntervalS: 5}, nil
}

func (p *fakePlane) PollEnroll(_ context.Context, poll secret.Text) (wire.EnrollPollAnswer, error) {
	p.at = append(p.at, time.Now())
	p.badPoll = p.badPoll || poll.Digest().Hex() != p.asked.PollSecretDigest
	f := p.polls[0]
	if len(p.polls) > 1 {
		p.polls = p.polls[1:]
	}
	return f()
}

func waits() (wire.EnrollPollAnswer, error) {
	return wire.EnrollPollAnswer{Status: wire.EnrollWaiting}, nil
}
func yes() (wire.EnrollPollAnswer, error) {
	return wire.EnrollPollAnswer{Status: wire.EnrollApproved, MachineID: id, CredentialGeneration: 1, MachineName: "box"}, nil
}
func over() (wire.EnrollPollAnswer, error) {
	return wire.EnrollPollAnswer{}, fault.New(fault.NeedPerson, wire.CodeUnauthorized, "no such request")
}
func lost() (wire.EnrollPollAnswer, error) {
	return wire.EnrollPollAnswer{}, fault.New(fault.Unreachable, "plane_unreachable", "cannot reach the plane")
}

func await(ctx context.Context, p *fakePlane) (ApprovedMachine, string, error) {
	var said strings.Builder
	a, err := AwaitApproval(ctx, p, Request{InstallationID: secret.New(""), ShowCode: func(a wire.EnrollAnswer, _ join.Code) { fmt.Fprintln(&said, a.Code) },
		Noticef: func(f string, args ...any) { fmt.Fprintf(&said, f+"\n", args...) }})
	return a, said.String(), err
}

func TestApprovalIsCollectedWithPollSecret(t *testing.T) { // R7
	synctest.Test(t, func(t *testing.T) {
		p := &fakePlane{polls: []func() (wire.EnrollPollAnswer, error){waits, lost, lost, waits, yes}}
		a, said, err := await(t.Context(), p)
		if err != nil || a.MachineID != id || a.Secret.Digest().Hex() != p.asked.CredentialDigest || p.badPoll {
			t.Fatalf("await(p): got %+v, error %v; want approval for this machine and its secret", a, err)
		}
		if p.asked.PollSecretDigest == p.asked.CredentialDigest || strings.Contains(fmt.Sprintf("%+v %s", a, said), a.Secret.Reveal()) {
			t.Error("a secret is shown")
		}
		if strings.Count(said, "trying again") != 1 {
			t.Errorf(`output: got %q, want exactly one "trying again"`, said)
		}

		for i := 1; i < len(p.at); i++ {
			if d := p.at[i].Sub(p.at[i-1]); d != 5*time.Second {
				t.Errorf("%s between two polls", d)
			}
		}

		if doc := a.CredentialDocument("https://plane", "system", nil); doc.Secret != a.Secret.Reveal() || doc.MachineID != id || doc.Generation != 1 {
			t.Errorf("CredentialDocument: got %+v, want the approved machine and secret at generation 1", doc.MachineID)
		}
	})
}

func TestAwaitReportsWhyWaitingEnded(t *testing.T) {
	for name, c := range map[string]struct {
		polls []func() (wire.EnrollPollAnswer, error)
		want  string
		exit  int
	}{
		"over":                     {[]func() (wire.EnrollPollAnswer, error){waits, over}, "was refused or has expired", fault.NeedPerson},
		"over after a lost answer": {[]func() (wire.EnrollPollAnswer, error){waits, lost, over}, "was refused or has expired", fault.NeedPerson},
		"nobody approves":          {[]func() (wire.EnrollPollAnswer, error){waits}, "in time", fault.NeedPerson},
		"the plane never answers":  {[]func() (wire.EnrollPollAnswer, error){lost}, "in time", fault.NeedPerson},
		"an approval without a machine": {[]func() (wire.EnrollPollAnswer, error){
			func() (wire.EnrollPollAnswer, error) { return wire.EnrollPollAnswer{Status: wire.EnrollApproved}, nil },
		}, "did not return a valid machine", fault.Failure},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, _, err := await(t.Context(), &fakePlane{polls: c.polls})
			if f := fault.Of(err); f == nil || f.ExitStatus != c.exit || !strings.Contains(f.Msg, c.want) {
				t.Errorf("%s: await: got %v, want a fault with exit %v and message containing %q", name, err, c.exit, c.want)
			}

			if d := time.Since(start); d > 600*time.Second+planeclient.ApprovalGracePeriod {
				t.Errorf("%s: waiting time: got %s, want at most 10 minutes plus the overtime", name, d)
			}

			lostOne := strings.Contains(name, "lost")
			if strings.Contains(fault.Of(err).Hint, "a response from the plane was lost") != lostOne {
				t.Errorf("%s: hint: got hint %s, want a lost response mentioned only if one was lost", name, fault.Of(err).Hint)
			}
		})
	}
}

func TestInterruptEndsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(12*time.Second, cancel)
		if _, _, err := await(ctx, &fakePlane{polls: []func() (wire.EnrollPollAnswer, error){waits}}); !errors.Is(err, context.Canceled) {
			t.Fatalf("await: got %v, want context.Canceled", err)
		}
	})
}

// bundle creates a signed artifact of version 1 in a directory.
func bundle(t *testing.T) (dir string, signers artifact.Signers) {
	t.Helper()
	if !artifact.SupportedPlatform(runtime.GOOS, runtime.GOARCH) { // as with make test-32bit
		t.Skip("no artifact exists for this platform")
	}
	return bundleOf(t, "1")
}

func bundleOf(t *testing.T, version string) (dir string, signers artifact.Signers) {
	t.Helper()
	_, priv, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	signer, err := ssh.NewSignerFromKey(priv)
	if err != nil {
		t.Fatal(err)
	}

	dir = t.TempDir()
	m := &artifact.Manifest{Schema: wire.SchemaArtifact, Version: version, OS: runtime.GOOS, Arch: runtime.GOARCH,
		Archive: artifact.ArchiveInfo{SHA256: strings.Repeat("0", 64), Size: 1}}
	for _, name := range []string{artifact.Agent, artifact.Probes, artifact.Shim, artifact.Plugins} {
		f := artifact.File{Path: name, Mode: 0o755, Size: int64(len(name)), SHA256: secret.FromString(name).Digest().Hex()}
		if name == artifact.Probes {
			f = artifact.File{Path: name, LinkTarget: artifact.Plugins}
			err = os.Symlink(f.LinkTarget, filepath.Join(dir, name))
		} else {
			err = os.WriteFile(filepath.Join(dir, name), []byte(name), 0o755)
		}
		if err != nil {
			t.Fatal(err)
		}
		m.Files = append(m.Files, f)
	}

	b, err := m.Encode()
	if err != nil {
		t.Fatal(err)
	}

	sig, err := artifact.Sign(b, signer, wire.NamespaceArtifact)
	if err != nil {
		t.Fatal(err)
	}

	for name, content := range map[string][]byte{artifact.ManifestFile: b, artifact.SignatureFile: sig} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}

	return dir, artifact.Signers{signer.PublicKey()}
}

func TestPlacedFilesMatchSignedManifest(t *testing.T) { // R3
	dir, signers := bundle(t)
	data := t.TempDir()
	for range 2 { // the second call changes nothing
		b, err := OpenBundle(dir, signers)
		if err != nil {
			t.Fatal(err)
		}

		if err := b.Install(data, signers); err != nil {
			t.Fatal(err)
		}
		if to, err := os.Readlink(filepath.Join(data, agentpath.CurrentLink)); err != nil || to != "versions/"+b.ArtifactID {
			t.Fatalf("link: got %v, error %v; want the directory of the placed version", to, err)
		}
		if err := b.verifyDir(filepath.Join(data, "versions", b.ArtifactID)); err != nil {
			t.Fatal(err)
		}

		// Alter a file, which the next round of the loop must repair.
		if err := os.WriteFile(filepath.Join(data, "versions", b.ArtifactID, artifact.Shim), []byte("x"), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	left, err := filepath.Glob(filepath.Join(data, "versions", ".*"))
	if err != nil || len(left) > 0 {
		t.Errorf("got left %v, error %v; want empty left and no error", left, err)
	}
}

func TestUpdateReplacesColleaguesSignatureOfSameArtifact(t *testing.T) { // R3
	data := t.TempDir()
	var ids []string
	for range 2 { // each bundle has a new key
		dir, signers := bundle(t)
		b, err := OpenBundle(dir, signers)
		if err == nil {
			err = b.CopyForUpdate(data)
		}
		if err == nil {
			_, err = OpenBundle(artifact.VersionDir(data, b.ArtifactID), signers)
		}
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, b.ArtifactID)
	}

	if ids[0] != ids[1] {
		t.Errorf("the bundles have different artifacts: %v", ids)
	}
}

// Enrolling keeps the current version, unless its files were altered or no trusted key signed it.
func TestEnrollReplacesOnlyUntrustedVersion(t *testing.T) { // R3, R4
	first, firstKey := bundle(t)
	second, secondKey := bundleOf(t, "2")
	both := append(firstKey, secondKey...)
	for name, x := range map[string]struct {
		signers artifact.Signers
		alter   func(dir string) error // changes the first version after it was installed
		want    string                 // the directory of the version that must be current
	}{
		"intact":          {both, func(string) error { return nil }, first},
		"altered":         {both, func(d string) error { return os.WriteFile(filepath.Join(d, artifact.Agent), []byte("other!"), 0o755) }, second},
		"not signed":      {both, func(d string) error { return os.Remove(filepath.Join(d, artifact.SignatureFile)) }, second},
		"key not trusted": {secondKey, func(string) error { return nil }, second},
	} {
		data := t.TempDir()
		install := func(dir string, signers artifact.Signers) string {
			b, err := OpenBundle(dir, signers)
			if err == nil {
				err = b.Install(data, signers)
			}
			if err != nil {
				t.Fatalf("OpenBundle failed: name %v, %v", name, err)
			}
			return "versions/" + b.ArtifactID
		}

		installed := map[string]string{first: install(first, firstKey)}
		if err := x.alter(filepath.Join(data, installed[first])); err != nil {
			t.Fatal(err)
		}

		installed[second] = install(second, x.signers)
		if to, err := os.Readlink(filepath.Join(data, agentpath.CurrentLink)); err != nil || to != installed[x.want] {
			t.Errorf("%s: the current version is %s, %v", name, to, err)
		}
	}
}

func TestAlteredArtifactIsRefused(t *testing.T) { // R3
	for name, alter := range map[string]func(dir string) error{
		"a file": func(d string) error { return os.WriteFile(filepath.Join(d, artifact.Agent), []byte("other!"), 0o755) },
		"a longer one": func(d string) error {
			return os.WriteFile(filepath.Join(d, artifact.Shim), []byte(artifact.Shim+"x"), 0o755)
		},
		"a missing one": func(d string) error { return os.Remove(filepath.Join(d, artifact.Plugins)) },
		"the manifest": func(d string) error {
			p := filepath.Join(d, artifact.ManifestFile)
			b, err := os.ReadFile(p)
			if err == nil {
				err = os.WriteFile(p, bytes.Replace(b, []byte(`"1"`), []byte(`"2"`), 1), 0o644)
			}
			return err
		},
		"no signature": func(d string) error { return os.Remove(filepath.Join(d, artifact.SignatureFile)) },
		"no manifest":  func(d string) error { return os.Remove(filepath.Join(d, artifact.ManifestFile)) },
	} {
		dir, signers := bundle(t)
		if err := alter(dir); err != nil {
			t.Fatal(err)
		}

		data := t.TempDir()
		b, err := OpenBundle(dir, signers)
		if err == nil {
			err = b.Install(data, signers)
		}
		if err == nil {
			t.Errorf("%s: the artifact was placed", name)
		}

		if _, err := os.Lstat(filepath.Join(data, agentpath.CurrentLink)); err == nil {
			t.Errorf("%s: the link current exists", name)
		}
	}

	dir, _ := bundle(t)
	_, others := bundle(t)
	if _, err := OpenBundle(dir, others); !errors.Is(err, artifact.ErrUntrusted) {
		t.Errorf("OpenBundle: got %v, want artifact.ErrUntrusted", err)
	}
}

func TestInstallationIDIsNeverReplaced(t *testing.T) { // R6
	data := t.TempDir()
	a, err := EnsureInstallationID(data)
	if err != nil {
		t.Fatal(err)
	}

	b, err := EnsureInstallationID(data)
	if err != nil || a.Digest() != b.Digest() || len(a.Reveal()) != 32 {
		t.Fatalf("EnsureInstallationID: got %v, want the same 32-character ID as before", err)
	}

	if err := os.WriteFile(filepath.Join(data, agentpath.InstallationFile), []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := EnsureInstallationID(data); fault.Of(err).Code != "installation_torn" {
		t.Fatalf(`Installation: got %v, want code "installation_torn"`, err)
	}
}

func TestEmptyInstallationFileGetsID(t *testing.T) { // R6
	data := t.TempDir()
	if err := os.WriteFile(filepath.Join(data, agentpath.InstallationFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if id, err := EnsureInstallationID(data); err != nil || len(id.Reveal()) != 32 {
		t.Fatalf("EnsureInstallationID: got %d characters and %v, want a new ID", len(id.Reveal()), err)
	}
}
