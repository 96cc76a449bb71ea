package gatetoken

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/rotation"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	golden.Documents(t, map[string]any{"gate-file": CreatedFileDoc{Schema: SchemaFile}})
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func line(version, value string) string { return version + " " + value + "\n" }

var oldValue, newValue = secret.New(prefix).Reveal(), secret.New(prefix).Reveal()

func paths(t *testing.T) (primary, secondary string) {
	dir := t.TempDir()
	return filepath.Join(dir, "gate"), filepath.Join(dir, "gate.secondary")
}

// An unusable gate token file is an error. The plane must not treat it as "no gate
// token".
func TestUnusableGateFileIsAnError(t *testing.T) { // R24, R26
	for name, test := range map[string]struct{ primary, secondary, want string }{
		"missing":                  {"", "", "no such file"},
		"empty":                    {"\n", "", "empty"},
		"blank":                    {" \t\r\n", "", "empty"},
		"no version":               {oldValue, "", "one line with a version and a value"},
		"version zero":             {line("0", oldValue), "", "not a positive number"},
		"negative":                 {line("-1", oldValue), "", "not a positive number"},
		"no number":                {line("one", oldValue), "", "not a positive number"},
		"short":                    {line("1", "fg_short"), "", "16 to 256"},
		"long":                     {line("1", strings.Repeat("x", 300)), "", "16 to 256"},
		"two lines":                {line("1", oldValue) + line("2", newValue), "", "one line"},
		"a word too many":          {"1 " + oldValue + " x", "", "one line"},
		"not printable":            {"1 " + oldValue + "\x01", "", "printable"},
		"secondary malformed":      {line("1", oldValue), "2", "one line"},
		"two values of one number": {line("1", oldValue), line("1", newValue), "different values for version 1"},
	} {
		t.Run(name, func(t *testing.T) {
			p, s := paths(t)
			if test.primary != "" {
				write(t, p, test.primary)
			}
			if test.secondary != "" {
				write(t, s, test.secondary)
			}

			_, err := New(p, "").ReadFiles()
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Fatalf("the error is %v", err)
			}
			if strings.Contains(err.Error(), oldValue) || strings.Contains(err.Error(), newValue) {
				t.Fatal("the error quotes the value")
			}
		})
	}
}

func TestGateFileMustBePrivate(t *testing.T) {
	p, _ := paths(t)
	write(t, p, line("1", oldValue))
	if err := os.Chmod(p, 0o644); err != nil {
		t.Fatal(err)
	}

	if _, err := New(p, "").ReadFiles(); err == nil || !strings.Contains(err.Error(), "0644") {
		t.Fatalf("the error is %v", err)
	}
	if err := os.Rename(p, p+".real"); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(p+".real", 0o600); err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink(p+".real", p); err != nil {
		t.Fatal(err)
	}
	if _, err := New(p, "").ReadFiles(); err != nil {
		t.Fatal("a symbolic link to a private file was refused:", err)
	}
}

func TestEmptyOrEqualSecondaryCountsAsNone(t *testing.T) { // R26
	for name, content := range map[string]string{
		"missing":                    "-",
		"empty":                      "",
		"blank":                      " \n",
		"equal":                      line("1", oldValue),
		"equal under another number": line("2", oldValue),
	} {
		t.Run(name, func(t *testing.T) {
			p, s := paths(t)
			write(t, p, "\n 1\t"+oldValue+" \r\n")
			if content != "-" {
				write(t, s, content)
			}

			f, err := New(p, s).ReadFiles()
			if err != nil {
				t.Fatal(err)
			}

			primary, secondary := f.VersionDigests()
			if secondary != nil || primary.Version != 1 || primary.Digest != secret.FromString(oldValue).Digest() {
				t.Fatalf("VersionDigests: got primary %+v, secondary %+v; want only the primary token at version 1", primary, secondary)
			}
		})
	}
}

func holding(version int64, value string) rotation.VersionDigest {
	return rotation.VersionDigest{Version: version, Digest: secret.FromString(value).Digest()}
}

// loaded returns a gate with two tokens.
func loaded(t *testing.T) (*Gate, string, string) {
	t.Helper()
	p, s := paths(t)
	write(t, p, line("1", oldValue))
	write(t, s, line("2", newValue))
	g := New(p, s)
	f, err := g.ReadFiles()
	if err != nil {
		t.Fatal(err)
	}
	g.SetLoadedTokens(f)
	return g, p, s
}

// rolling returns the state of a rotation from version 1 to version 2 that has reached the "roll" step.
func rolling(t *testing.T) rotation.State {
	t.Helper()
	now := time.Now()
	s := rotation.State{Kind: "gate"}
	if _, err := s.AdoptLocalValues(holding(1, oldValue), nil, now); err != nil {
		t.Fatal(err)
	}

	if _, err := s.Start(rotation.StartRequest{By: "person:dana"}, now); err != nil {
		t.Fatal(err)
	}
	if err := s.RecordNewDigest(holding(2, newValue)); err != nil {
		t.Fatal(err)
	}

	s.Advance(rotation.Facts{ReplicasAcceptBoth: true}, now)
	return s
}

func TestGateAcceptsOnlyVersionsOfState(t *testing.T) { // R26
	g, _, _ := loaded(t)
	judge := func(value string, version int64, retiring bool) {
		t.Helper()
		use, ok := g.Verify(value)
		if ok != (version != 0) || use.Version != version || use.Retiring != retiring {
			t.Errorf("judged as %+v, %v", use, ok)
		}
	}

	judge(oldValue, 0, false) // before ActivateVersions, nothing is accepted
	s := rolling(t)
	g.ActivateVersions(s)
	judge(oldValue, 1, true)
	judge(newValue, 2, false)
	for _, wrong := range []string{"", " ", oldValue + "x", oldValue[:len(oldValue)-1], "1 " + oldValue, "fg_"} {
		judge(wrong, 0, false)
	}

	if _, ok := g.VersionToFetch(2); ok {
		t.Error("a machine with the target version should fetch nothing")
	}
	if v, ok := g.VersionToFetch(1); !ok || v != 2 {
		t.Errorf("version %d is wanted", v)
	}

	s.Run.Step = "narrow"
	g.ActivateVersions(s)
	judge(oldValue, 0, false)
	judge(newValue, 2, false)
}

// An outdated deployment writes a gate file with a known version number, but with a different token than the plane
// has recorded for that version. The gate must refuse this token.
func TestGateRefusesOtherValueWithKnownNumber(t *testing.T) {
	g, p, _ := loaded(t)
	s := rolling(t)
	write(t, p, line("1", secret.New(prefix).Reveal()))

	f, err := g.ReadFiles()
	if err != nil {
		t.Fatal(err)
	}

	primary, secondary := f.VersionDigests()
	var retired *rotation.RetiredError
	if _, err := s.AdoptLocalValues(primary, secondary, time.Now()); !errors.As(err, &retired) || !retired.VersionReused {
		t.Fatalf("adopted: %v", err)
	}

	g.SetLoadedTokens(f)
	if got := g.ActivateVersions(s); len(got) != 1 || got[0] != 2 {
		t.Fatalf("accepted: %v", got)
	}
}

func TestMakeTwiceReturnsSameToken(t *testing.T) { // R26
	p, s := paths(t)
	write(t, p, line("1", oldValue))
	g := SharedSetting{Gate: New(p, ""), TokenPool: FilePool(p + ".pool")}
	first, err := g.PrepareVersion(2)
	if err != nil {
		t.Fatal(err)
	}

	// After a crash, another process finds the same value.
	other := SharedSetting{Gate: New(p, s), TokenPool: g.TokenPool}
	again, err := other.PrepareVersion(2)
	if err != nil || again != first {
		t.Fatalf("%+v after %+v: %v", again, first, err)
	}

	if st, err := os.Stat(s); err != nil || st.Mode().Perm() != 0o600 {
		t.Fatalf("os.Stat(s): got %v, error %v; want mode 0600 and no error", st, err)
	}
}

func TestEraseLeavesOneVersion(t *testing.T) { // R26
	for _, keep := range []int64{1, 2} {
		g, p, s := loaded(t)
		torn := filepath.Join(filepath.Dir(s), "."+filepath.Base(s)+".fleet-tmp-1") // left by a crash
		write(t, torn, line("2", newValue))
		defer func() {
			if _, err := os.Stat(torn); !os.IsNotExist(err) {
				t.Errorf("a temporary copy was not removed: %v", err)
			}
		}()

		for range 2 { // Erase runs again after a crash
			if err := g.EraseAllExcept(keep); err != nil {
				t.Fatal(err)
			}
		}

		tok, err := readToken(p)
		if err != nil || tok.version != keep || !g.HoldsOnlyVersion(keep) {
			t.Fatalf("readToken(p): got tok %+v, error %v; want only the kept version", tok, err)
		}

		if _, err := os.Stat(s); !os.IsNotExist(err) {
			t.Fatalf("the secondary is there: %v", err)
		}
	}
}

// Prove must fail if the new token is refused too, because then the plane is down and the refusal of the old token
// proves nothing.
func TestProveFailsDuringOutage(t *testing.T) { // R26
	g, _, _ := loaded(t)
	g.ActivateVersions(rolling(t))
	for name, test := range map[string]struct {
		refuses map[string]bool
		err     error
		good    bool
	}{
		"refused":          {map[string]bool{oldValue: true}, nil, true},
		"both refused":     {map[string]bool{oldValue: true, newValue: true}, nil, false},
		"none refused":     {nil, nil, false},
		"nothing answered": {nil, errors.New("no answer"), false},
	} {
		m := SharedSetting{Gate: g, TestTokenRefused: func(_ context.Context, v string) (bool, error) { return test.refuses[v], test.err }}
		if err := m.VerifyRefused(t.Context(), 1); (err == nil) != test.good {
			t.Errorf("%s: VerifyRefused(1): got %v, want an error only during an outage", name, err)
		}
	}
}

func TestRefusalCountRestartsAfterPause(t *testing.T) { // R22
	var r RefusalCounter
	at := time.Unix(1000, 0)
	if n, since := r.Recent(at, time.Minute); n != 0 || !since.IsZero() {
		t.Fatalf("refusals: got %v, since %v; want none", n, since)
	}

	for i := range 3 {
		r.Add(at.Add(time.Duration(i)*time.Second), time.Minute)
	}

	if n, since := r.Recent(at.Add(time.Minute), time.Minute); n != 3 || !since.Equal(at) {
		t.Fatalf("refusals: got %v, since %v; want 3 since the first", n, since)
	}
	if n, _ := r.Recent(at.Add(time.Hour), time.Minute); n != 0 {
		t.Fatal("the count never restarts")
	}

	r.Add(at.Add(time.Hour), time.Minute)
	if n, since := r.Recent(at.Add(time.Hour), time.Minute); n != 1 || !since.Equal(at.Add(time.Hour)) {
		t.Fatalf("refusals: got %v, since %v; want 1 since the pause", n, since)
	}
}

func FuzzFile(f *testing.F) {
	f.Add("1 " + oldValue)
	f.Add("")
	f.Add("1 2 3")

	f.Fuzz(func(t *testing.T, content string) {
		p := filepath.Join(t.TempDir(), "gate")
		if err := os.WriteFile(p, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		tok, err := readToken(p)
		if err != nil {
			return
		}
		if tok.version < 1 || tok.value.Empty() {
			t.Fatalf("%q is taken as %+v", content, tok)
		}

		again := filepath.Join(t.TempDir(), "gate")
		if err := os.WriteFile(again, tok.fileLine(), 0o600); err != nil {
			t.Fatal(err)
		}

		if back, err := readToken(again); err != nil || back.versionDigest() != tok.versionDigest() {
			t.Fatalf("%q does not come back: %v", content, err)
		}
	})
}

func BenchmarkJudge(b *testing.B) {
	g := New("a", "b")
	g.SetLoadedTokens(FileTokens{primary: &token{1, secret.FromString(oldValue)}, secondary: &token{2, secret.FromString(newValue)}})
	g.ActivateVersions(rotation.State{CurrentVersion: 2, Digest: secret.FromString(newValue).Digest(), SecondaryVersion: 1, SecondaryDigest: secret.FromString(oldValue).Digest()})
	b.ReportAllocs()
	for b.Loop() {
		if _, ok := g.Verify(oldValue); !ok {
			b.Fatal("refused")
		}
	}
}

func TestChooseKeepsTokensInUse(t *testing.T) { // R26
	v := map[int64]*token{0: nil}
	for version := int64(1); version <= 4; version++ {
		v[version] = &token{version, secret.New(prefix)}
	}

	idle := rotation.State{CurrentVersion: 2, Digest: v[2].value.Digest(), HighestVersion: 2}
	manual := rotation.State{CurrentVersion: 2, Digest: v[2].value.Digest(), SecondaryVersion: 3, SecondaryDigest: v[3].value.Digest(), HighestVersion: 3}
	swapped := rotation.State{CurrentVersion: 3, Digest: manual.SecondaryDigest, SecondaryVersion: 2, SecondaryDigest: manual.Digest, HighestVersion: 3}
	running := idle
	running.HighestVersion = 3
	running.Run = &rotation.Run{FromVersion: 2, FromDigest: idle.Digest, ToVersion: 3, ToDigest: manual.SecondaryDigest, Step: "roll"}

	for name, test := range map[string]struct {
		state       rotation.State
		found, want [2]int64
		pool        []int64
		edited      bool
	}{
		"unchanged":                         {idle, [2]int64{2}, [2]int64{2}, []int64{2}, false},
		"reverted":                          {idle, [2]int64{1}, [2]int64{2}, []int64{2}, true},
		"both files reverted":               {idle, [2]int64{1, 2}, [2]int64{2}, []int64{2}, true},
		"retired secondary":                 {idle, [2]int64{2, 1}, [2]int64{2}, []int64{2}, true},
		"reverted during a rotation":        {running, [2]int64{1, 3}, [2]int64{2, 3}, []int64{2, 3}, true},
		"secondary lost during a rotation":  {running, [2]int64{2}, [2]int64{2, 3}, []int64{2, 3}, true},
		"replaced after a leak":             {running, [2]int64{4, 1}, [2]int64{4}, []int64{2, 3, 4}, true},
		"new secondary":                     {idle, [2]int64{2, 3}, [2]int64{2, 3}, []int64{2, 3}, false},
		"swapped":                           {manual, [2]int64{3, 2}, [2]int64{3, 2}, []int64{2, 3}, true},
		"reverted after a swap":             {swapped, [2]int64{2}, [2]int64{3, 2}, []int64{2, 3}, true},
		"swapped back":                      {swapped, [2]int64{2, 3}, [2]int64{2, 3}, []int64{2, 3}, true},
		"replica missed a new secondary":    {manual, [2]int64{2}, [2]int64{2, 3}, []int64{2, 3}, false},
		"restored before the next rotation": {running, [2]int64{3, 4}, [2]int64{4}, []int64{3, 4}, true},
		"restored and reverted":             {idle, [2]int64{1}, [2]int64{4}, []int64{4}, true},
		"current token lost":                {idle, [2]int64{1}, [2]int64{}, nil, true},
	} {
		var pool []*token
		for _, version := range test.pool {
			pool = append(pool, v[version])
		}
		got := tokensToAdopt(test.state, FileTokens{primary: v[test.found[0]], secondary: v[test.found[1]]}, pool, test.edited)
		if !got.hasSameTokens(FileTokens{primary: v[test.want[0]], secondary: v[test.want[1]]}) {
			t.Errorf("%s: got %v and %v, want versions %v", name, got.primary, got.secondary, test.want)
		}
	}
}

func FuzzPoolFile(f *testing.F) {
	f.Add(line("1", oldValue) + "torn")
	f.Add("\x00\n\n")
	f.Fuzz(func(t *testing.T, content string) {
		path := filepath.Join(t.TempDir(), "pool")
		write(t, path, content[:min(len(content), maxPoolFile/2)])
		inUse := &token{1, secret.FromString(newValue)}
		for _, add := range [][]*token{{inUse}, nil} {
			pool, err := FilePool(path).addAndPrune(t.Context(), rotation.State{}, add)
			if err != nil || !slices.ContainsFunc(pool, inUse.equal) {
				t.Fatalf("the pool lost the token in use: %v", err)
			}
		}
	})
}

func TestRevertWarningEndsWhenAnotherReplicaReplacesToken(t *testing.T) {
	retired, current, next := &token{1, secret.New(prefix)}, &token{10, secret.New(prefix)}, &token{20, secret.New(prefix)}
	m := SharedSetting{Gate: New(paths(t)), Log: hclog.NewNullLogger()}
	before := rotation.State{CurrentVersion: 10, Digest: current.value.Digest(), HighestVersion: 10}
	m.warnFilesReverted(before, FileTokens{primary: retired})

	for _, step := range []struct {
		name   string
		state  rotation.State
		tokens FileTokens
		want   bool
	}{
		{"the token is unchanged", before, FileTokens{primary: current}, true},
		{"both tokens are valid", rotation.State{CurrentVersion: 20, Digest: next.value.Digest(), SecondaryVersion: 10,
			SecondaryDigest: current.value.Digest(), HighestVersion: 20}, FileTokens{primary: next, secondary: current}, true},
		{"only the new token is valid", rotation.State{CurrentVersion: 20, Digest: next.value.Digest(), HighestVersion: 20},
			FileTokens{primary: next}, false},
	} {
		m.SetLoadedTokens(step.tokens)
		m.ActivateVersions(step.state)
		if got := m.FilesRecentlyReverted(); got != step.want {
			t.Errorf("%s: FilesRecentlyReverted() = %v, want %v", step.name, got, step.want)
		}
	}
}
