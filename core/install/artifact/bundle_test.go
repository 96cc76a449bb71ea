package artifact

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
)

const awkwardURL = `https://plane.example/'$(exit 1) @PIN@`

// sampleBundle returns a bundle whose agentd prints its arguments and exits with code 4.
func sampleBundle(t testing.TB) (Bundle, []byte) {
	t.Helper()
	k, build := key(t), sample(t.TempDir())
	build.Files[Agent] = []byte(
		"#!/bin/sh\ncase \"$*\" in version | *--help) exit 0; esac\n[ -z \"$INTERRUPT\" ] || kill -INT $PPID\nprintf '<%s>' \"$@\"; exit 4\n")
	if _, err := build.PackSignAndWrite(k); err != nil {
		t.Fatal(err)
	}

	a, err := Find([]string{build.OutDir}, "linux", "amd64", Signers{k.PublicKey()})
	if err != nil {
		t.Fatal(err)
	}

	b := Bundle{Artifact: a, PlaneURL: awkwardURL, PlaneRootPin: "sha256:00", ArtifactSigners: Signers{k.PublicKey()}}
	content, err := b.Encode()
	if err != nil {
		t.Fatal(err)
	}

	return b, content
}

// flipped returns a bundle in which one byte of the compressed archive is changed.
func flipped(content []byte) []byte {
	out := bytes.Clone(content)
	out[bytes.Index(out, []byte("\x1f\x8b"))+40] ^= 0xff
	return out
}

func TestOpenBundleAcceptsOnlySignedArtifact(t *testing.T) { // R3
	b, content := sampleBundle(t)
	if a, err := readBundle("f", bytes.NewReader(content), b.ArtifactSigners); err != nil || a.ID != b.Artifact.ID {
		t.Fatalf("readBundle: got %+v, error %v; want ID = %v and no error", a, err, b.Artifact.ID)
	}

	if _, err := readBundle("f", bytes.NewReader(content), Signers{key(t).PublicKey()}); !errors.Is(err, ErrUntrusted) {
		t.Errorf("the keys in the bundle must not count, got %v", err)
	}

	for words, bad := range map[string][]byte{
		"is not a bundle":               bytes.ReplaceAll(content, []byte("\n"), []byte("\r\n")),
		"incomplete":                    content[:bytes.Index(content, []byte("\x1f\x8b"))+10],
		"not match the signed manifest": flipped(content),
		"signature does not match":      bytes.Replace(content, []byte(`"1.0.0"`), []byte(`"9.0.0"`), 1),
	} {
		if _, err := readBundle("f", bytes.NewReader(bad), b.ArtifactSigners); err == nil ||
			fault.Of(err).ExitStatus != fault.Refused || !strings.Contains(err.Error(), words) {
			t.Errorf("want a refusal with %q, got %v", words, err)
		}
	}
}

func TestJoinScript(t *testing.T) {
	_, content := sampleBundle(t)
	for name, x := range map[string]struct {
		content        []byte
		command, words string
		exit           int
	}{
		"plane":            {content, `sh "a file"`, "<enroll><--plane><" + awkwardURL + ">", 4},
		"flags":            {content, `sh "a file" --data "x y"`, "<--ca-pin><sha256:00><--data><x y>", 4},
		"handled Ctrl-C":   {content, `INTERRUPT=1 sh "a file"`, "<enroll>", 4},
		"help":             {content, `sh "a file" --at-boot --help`, "  --serial-command COMMAND", 0},
		"serial alone":     {content, `sh "a file" --serial-command true`, "needs --at-boot", 2},
		"unusable TMPDIR":  {content, `TMPDIR=/dev/null sh "a file"`, "<enroll>", 4},
		"no directory":     {content, `TMPDIR=/dev/null HOME=/dev/null sh "a file"`, "set TMPDIR", 1},
		"another platform": {content, `MACHINE=aarch64 sh "a file"`, "this machine is linux/arm64", 9},
		"pipe":             {content, `sh < "a file"`, "save it as a file", 2},
		"cut off":          {content[:len(content)-1], `sh "a file"`, "incomplete or damaged", 9},
		"damaged":          {flipped(content), `sh "a file"`, "incomplete or damaged", 9},
	} {
		t.Run(name, func(t *testing.T) { runJoinScript(t, x.content, x.command, x.exit, x.words) })
	}
}

// runJoinScript runs a command next to a bundle named "a file". The script must leave no temporary files.
func runJoinScript(t *testing.T, content []byte, command string, exit int, words string) {
	dir, tmp := t.TempDir(), t.TempDir()
	uname := []byte("#!/bin/sh\n[ $1 = -s ] && echo Linux || echo ${MACHINE:-x86_64}\n")
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "a file"), content, 0o600), os.WriteFile(filepath.Join(dir, "uname"), uname, 0o700)); err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), "sh", "-c", command)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "TMPDIR=" + tmp, "HOME=" + tmp}
	if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != exit || !strings.Contains(string(out), words) {
		t.Errorf("want exit %d and %q, got %v: %s", exit, words, err, out)
	}

	if left, _ := os.ReadDir(tmp); len(left) > 0 {
		t.Errorf("the script left %v", left)
	}
}

func TestJoinScriptWithAdmission(t *testing.T) {
	b, _ := sampleBundle(t)
	b.AdmissionFile = []byte("secret")
	agentFor := func(goarch string) *Artifact {
		k, build := key(t), sample(t.TempDir())
		build.Arch = goarch
		build.Files[Agent] = []byte("#!/bin/sh\ncase \"$*\" in version | *--help) exit 0; esac\n" +
			`for word; do [ "$last" != --admission ] || cat "$word"; last=$word; done; echo " for ` + goarch + `."; cat "${0%/*}/manifest.json"`)
		if _, err := build.PackSignAndWrite(k); err != nil {
			t.Fatal(err)
		}

		a, err := Find([]string{build.OutDir}, "linux", goarch, Signers{k.PublicKey()})
		if err != nil {
			t.Fatal(err)
		}

		return a
	}

	b.Artifact = agentFor("amd64")
	arm64, arm := agentFor("arm64"), agentFor("arm")
	const run, share = `sh "a file"`, `chmod 640 "a file"; `
	for name, x := range map[string]struct {
		others         []*Artifact
		command, words string
		exit           int
	}{
		"first processor":      {[]*Artifact{arm64, arm}, run, "secret for amd64.\n" + string(b.Artifact.ManifestBytes), 0},
		"second processor":     {[]*Artifact{arm64, arm}, "MACHINE=aarch64 " + run, "secret for arm64.\n" + string(arm64.ManifestBytes), 0},
		"third processor":      {[]*Artifact{arm64, arm}, "MACHINE=armv7l " + run, "secret for arm.\n" + string(arm.ManifestBytes), 0},
		"32 bits on 64":        {[]*Artifact{arm}, "MACHINE=aarch64 " + run, "secret for arm.", 0},
		"missing processor":    {[]*Artifact{arm64}, "MACHINE=armv7l " + run, "--os linux --arch arm\n", 9},
		"readable by others":   {nil, share + run, "warning: other accounts had access", 0},
		"mode is tightened":    {nil, share + run + ` && ls -l "a file"`, "-rw-------", 0},
		"mode cannot change":   {nil, share + `mkdir ro; ln -s /usr/bin/false ro/chmod; PATH=$PWD/ro:$PATH ` + run, "secret for amd64.", 0},
		"help needs no secret": {nil, share + run + " --help", "Usage:", 0},
	} {
		t.Run(name, func(t *testing.T) {
			b.OtherArchArtifacts = x.others
			content, err := b.Encode()
			if err != nil {
				t.Fatal(err)
			}
			runJoinScript(t, content, x.command, x.exit, x.words)
		})
	}
}

func FuzzReadBundle(f *testing.F) {
	b, content := sampleBundle(f)
	f.Add(content)
	f.Add(flipped(content))
	f.Add([]byte("\n" + scriptEnd))
	f.Fuzz(func(t *testing.T, in []byte) {
		a, err := readBundle("f", bytes.NewReader(in), b.ArtifactSigners)
		if err == nil && (a.ID != b.Artifact.ID || ID(a.archiveBytes) != b.Artifact.Manifest.Archive.SHA256) {
			t.Error("an artifact that nobody signed is accepted")
		}
	})
}
