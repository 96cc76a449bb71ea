package hostkey

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
)

var foundAt = regexp.MustCompile(`(?m)^# Host .* found: line (\d+)`)

// TestKnownHostsLinesMatchSSHKeygen compares ReadKnownHosts with `ssh-keygen -F` for
// plain names, lists, wildcards, negations, [host]:port, markers, hashed names and
// malformed lines.
func TestKnownHostsLinesMatchSSHKeygen(t *testing.T) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip(err)
	}

	k, _ := newKey(t)
	key := auth(k)
	r := rand.New(rand.NewPCG(3, 1))
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	names := []string{"box", "box.example", "bastion.example", "[box]:2222", "[box.example]:22", "10.0.0.1", "[::1]:2222", "fe80::1", "xbox"}

	pattern := func() string {
		p := pick(append([]string{"*", "*.example", "b?x", "[box]:*", "[*]:2222", "10.0.0.*",
			"BOX", "Box.Example", "?", "box*", "*box", "[::1]:*", "***", ""}, names...)...)
		if r.IntN(5) == 0 {
			p = "!" + p
		}
		return p
	}

	line := func() string {
		var list []string
		for range 1 + r.IntN(3) {
			list = append(list, pattern())
		}

		hosts := strings.Join(list, ",")
		switch r.IntN(14) {
		case 0:
			return "@cert-authority " + hosts + " " + key
		case 1:
			return "@revoked " + hosts + " " + key
		case 2:
			return "@unknown " + hosts + " " + key
		case 3:
			return hosts + " " + key[:len(key)-9] // truncated key
		case 4:
			return hosts + " ssh-moon " + strings.Fields(key)[1]
		case 5:
			return "# " + hosts + " " + key
		case 6:
			return hosts
		case 7:
			return "  \t" + hosts + "\t" + strings.ReplaceAll(key, " ", "\t") + "  a comment"
		case 8:
			return hosts + " ecdsa-sha2-nistp256 " + strings.Fields(key)[1] // wrong key type
		case 9:
			return ""
		}

		return hosts + " " + key
	}

	for round := range 40 {
		var lines []string
		for range 12 {
			lines = append(lines, line())
		}

		file := knownFile(t, lines...)
		if round%3 == 0 { // some files have hashed names, if ssh-keygen can hash them
			exec.Command("ssh-keygen", "-H", "-f", file).Run()
		}

		for _, name := range names {
			out, _ := exec.Command("ssh-keygen", "-l", "-F", name, "-f", file).CombinedOutput()
			var want, got []int
			for _, m := range foundAt.FindAllStringSubmatch(string(out), -1) {
				n, _ := strconv.Atoi(m[1])
				want = append(want, n)
			}

			for _, l := range linesFor(t, file, name) {
				if !l.MatchedWithoutPort {
					got = append(got, l.Number)
				}
			}

			if !slices.Equal(got, want) {
				t.Errorf("%s: lines %v, ssh-keygen finds %v in\n%s\n%s", name, got, want, strings.Join(lines, "\n"), out)
			}
		}

		if t.Failed() {
			return
		}
	}
}

// TestLineWithoutPortIsEvidenceForSameKey checks known_hosts lines that name the host without a port. Like ssh, fleet
// applies such a line to a non-default port only if the line contains the key that the host presents.
func TestLineWithoutPortIsEvidenceForSameKey(t *testing.T) {
	a, _ := newKey(t)
	b, _ := newKey(t)
	for line, want := range map[string]int{"box " + auth(a): 1, "box " + auth(b): 0, "@cert-authority box " + auth(a): 0} {
		e, err := FindEvidence(linesFor(t, knownFile(t, line), "[box]:2222"), "[box]:2222", a, time.Now())
		if err != nil || len(e) != want {
			t.Errorf("%s: FindEvidence: got %v, error %v; want len(e) = %v and no error", line, e, err, want)
		}
	}
	if _, err := FindEvidence(linesFor(t, knownFile(t, "@revoked box "+auth(a)), "[box]:2222"), "[box]:2222", a, time.Now()); err == nil {
		t.Error("a key that is revoked for the host is taken at another port")
	}
}

func TestFingerprintAppliesToNamedHost(t *testing.T) { // R2
	k, _ := newKey(t)
	const fp = "SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
	jump := SeenKey{HostKeyID: ServerID{Name: "[j]:2222"}, Key: k, HopNames: []string{"bastion", "[j]:2222", "j"}, IsJumpHost: true}

	target := SeenKey{HostKeyID: ServerID{Name: "box"}, Key: k, HopNames: []string{"box"}}
	for arg, want := range map[string][2]bool{
		fp: {false, true}, "bastion=" + fp: {true, false}, "[j]:2222=" + fp + "=": {true, false}, "BOX=" + fp: {false, true}, "x=" + fp: {false, false},
	} {
		f, err := ParseFingerprints([]string{arg})
		if err != nil {
			t.Fatal(err)
		}
		if got := [2]bool{f[0].IsFor(jump), f[0].IsFor(target)}; got != want {
			t.Errorf("%s: %v, want %v", arg, got, want)
		}
		err = CheckFingerprintHops(f, [][]string{jump.HopNames, target.HopNames})
		if (err == nil) != (want[0] || want[1]) {
			t.Errorf("%s: CheckFingerprintHops: got %v, want success only if the fingerprint matches a hop", arg, err)
		}
	}

	for _, bad := range []string{"bastion=", "bastion", "=" + fp, "bastion=MD5:aa"} {
		if _, err := ParseFingerprints([]string{bad}); err == nil {
			t.Errorf("%q is taken", bad)
		}
	}

	if want := fmt.Sprintf("--fingerprint bastion=%s", Describe(k)[len("ssh-ed25519 "):]); jump.FingerprintFlag() != want {
		t.Errorf("got %v, want %v", jump.FingerprintFlag(), want)
	}
}

func TestLineWithoutPortNeverOverridesKeyOfPort(t *testing.T) { // R2
	const name = "[box]:2222"
	presented, _ := newKey(t)
	sameType, _ := newKey(t)
	for _, own := range []ssh.PublicKey{sameType, newECDSAKey(t)} {
		lines := linesFor(t, knownFile(t, "box "+auth(presented), name+" "+auth(own)), name)
		evidence, err := FindEvidence(lines, name, presented, time.Now())
		if err != nil || slices.ContainsFunc(evidence, func(e Evidence) bool { return e.Kind != EvidenceDifferentKey }) {
			t.Errorf("%s: got %v and %v, want no line that confirms the key", own.Type(), evidence, err)
		}
		if got := AlgorithmsForUnpinnedHost(nil, lines)[0]; got != own.Type() {
			t.Errorf("the first algorithm is %s, want %s", got, own.Type())
		}
	}

	lines := linesFor(t, knownFile(t, name+" "+auth(presented), "@revoked box "+auth(presented)), name)
	if _, err := FindEvidence(lines, name, presented, time.Now()); err == nil {
		t.Error("a line with the port overrides a revocation")
	}
}

func TestOrderOfLinesDoesNotChooseKeyType(t *testing.T) {
	current, _ := newKey(t)
	if got := AlgorithmsForUnpinnedHost(nil, []KnownHostsLine{{Key: newECDSAKey(t)}, {Key: current}})[0]; got != current.Type() {
		t.Errorf("the first algorithm is %s, want %s as in ssh", got, current.Type())
	}
}

func newECDSAKey(t *testing.T) ssh.PublicKey {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	key, err := ssh.NewPublicKey(private.Public())
	if err != nil {
		t.Fatal(err)
	}
	return key
}
