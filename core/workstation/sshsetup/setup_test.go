package sshsetup

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func written(t *testing.T, state, suffix, plane string) Setup {
	t.Helper()
	s, err := Open(state, suffix)
	if err == nil {
		_, err = s.Write([]string{"/opt/100% fleet/fleet", "ssh-proxy"}, plane)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSettingsApplyOnlyToSafeNames(t *testing.T) {
	if _, err := exec.LookPath("ssh"); err != nil {
		t.Skip("needs ssh")
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "config")
	os.WriteFile(config, []byte("Port 2222\nHost *\n  User mine\n"), 0o600)
	if err := written(t, dir+"/my state", "fleet", "").Include(config); err != nil {
		t.Fatal(err)
	}

	for name, wantProxy := range map[string]bool{"Web.fleet": true, "m_" + strings.Repeat("a", 26): true, "web": false, "web.fleet.org": false,
		"a'b.fleet": false, "m_'" + strings.Repeat("a", 25): false} {
		out, err := exec.Command("ssh", "-F", config, "-G", name).Output()
		if isRefused := err != nil && strings.Contains(name, "'"); isRefused { // by ssh itself, since 9.6
			continue
		}

		text := string(out)
		if strings.Contains(text, "ssh-proxy") != wantProxy || strings.Contains(text, "user mine") == wantProxy || !strings.Contains(text, "port 2222") {
			t.Errorf("%s: want a proxy: %t; got %v\n%s", name, wantProxy, err, text)
		}
	}
}

func TestOnlyOneLineOfUsersFileChanges(t *testing.T) {
	dir := t.TempDir()
	const own = "Host other\r\n  Port 2222"
	link, target := filepath.Join(dir, "config"), filepath.Join(dir, "dotfiles")
	os.WriteFile(target, []byte(own), 0o640)
	os.Symlink(target, link)
	s := written(t, dir, "fleet", "")

	check := func(want string, err error) {
		t.Helper()
		got, _ := os.ReadFile(target)
		st, _ := os.Stat(target)
		if _, notLink := os.Readlink(link); err != nil || notLink != nil || string(got) != want || st.Mode().Perm() != 0o640 {
			t.Errorf("got %q with mode %v, %v, %v; want %q", got, st.Mode(), err, notLink, want)
		}
	}
	for range 2 {
		check(string(s.includeLine())+"\n"+own, s.Include(link))
	}
	for _, want := range []bool{true, false} {
		wasIncluded, err := s.Exclude(link)
		check(own, err)
		if wasIncluded != want {
			t.Errorf("got wasIncluded %t", wasIncluded)
		}
	}
}

func TestEachPlaneGetsItsOwnNames(t *testing.T) {
	dir := t.TempDir()
	last, acme := written(t, dir, "fleet", ""), written(t, dir, "acme", "https://acme.example")
	for _, row := range []struct {
		plane       string
		isLastLogin bool
		want        []Setup
	}{
		{"https://acme.example", false, []Setup{acme}},
		{"https://acme.example", true, []Setup{acme, last}},
		{"https://acme.example.org", true, []Setup{last}},
		{"https://acme", false, nil},
	} {
		if got := OfPlane(dir, row.plane, row.isLastLogin); !slices.Equal(got, row.want) {
			t.Errorf("%+v: got %v", row, got)
		}
	}
}

func FuzzNamesCannotChangeSettings(f *testing.F) {
	for _, name := range []string{"web-1.example", "a\n  ProxyCommand touch ran", "*", "a b", "-oX", ""} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		s := written(t, t.TempDir(), "fleet", "")
		before, _ := s.read()
		if err := s.SaveNames([]string{name}); err != nil {
			t.Fatal(err)
		}

		after, names := s.read()
		isPlain := name != "" && !strings.ContainsAny(name, " \t\n*?!'\"#=,")
		if after != before || (names != nil && (!isPlain || !slices.Equal(names, []string{name}))) {
			t.Errorf("got the names %q after:\n%s", names, after)
		}
	})
}
