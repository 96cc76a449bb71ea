package sshsetup

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
)

var resolver = sshconfig.Resolver{Getenv: os.Getenv}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func written(t *testing.T, state, suffix, plane string, programs ...string) Setup {
	t.Helper()
	s, err := Open(state, suffix)
	check(t, err)

	settings := s.Read()
	settings.TieTo(plane)
	check(t, s.SetLauncher(&settings, Launcher{Programs: programs}))
	check(t, s.Write(settings))
	return s
}

func needSSH(t *testing.T) {
	if _, err := exec.LookPath("ssh"); err != nil {
		t.Skip("needs ssh")
	}
}

func TestSettingsApplyOnlyToSafeNames(t *testing.T) {
	needSSH(t)
	dir := t.TempDir()
	config := filepath.Join(dir, "config")
	os.WriteFile(config, []byte("Port 2222\nHost *\n  User mine\n"), 0o600)
	check(t, written(t, dir+"/my state", "fleet", "https://acme.example").Include(t.Context(), resolver, config))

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
		check("Include "+s.Path()+"\n"+own, s.Include(t.Context(), resolver, link))
	}
	for _, want := range []bool{true, false} {
		wasIncluded, err := s.Exclude(link)
		check(own, err)
		if wasIncluded != want {
			t.Errorf("got wasIncluded %t", wasIncluded)
		}
	}
}

func TestIncludeIsJudgedByItsEffect(t *testing.T) {
	needSSH(t)
	for _, row := range []struct{ name, before, after string }{
		{"below another host", "Host devbox\nInclude PATH\n", "Include PATH\nHost devbox\n"},
		{"below a user for all hosts", "User mine\nInclude PATH\n", "Include PATH\nUser mine\n"},
		{"below a proxy for all hosts", "ProxyJump bastion\nInclude \"PATH\"\n", "Include PATH\nProxyJump bastion\n"},
		{"in the user's own words", "# mine\ninclude=PATH*\n", "# mine\ninclude=PATH*\n"},
		{"with needless quotes", "# mine\nInclude \"PATH\"\n", "# mine\nInclude PATH\n"},
	} {
		t.Run(row.name, func(t *testing.T) {
			dir := t.TempDir()
			s := written(t, dir, "fleet", "")
			config := filepath.Join(dir, "config")
			os.WriteFile(config, []byte(strings.ReplaceAll(row.before, "PATH", s.Path())), 0o600)

			check(t, s.Include(t.Context(), resolver, config))
			got, _ := os.ReadFile(config)
			if want := strings.ReplaceAll(row.after, "PATH", s.Path()); string(got) != want || !s.AppliesIn(t.Context(), resolver, config) {
				t.Errorf("got %q, want %q and working names", got, want)
			}
		})
	}
}

func TestUnchangeableFileGetsLineAsHint(t *testing.T) {
	s := written(t, t.TempDir(), "fleet", "")
	got := fault.Of(s.Include(t.Context(), resolver, s.Path()+"/config"))
	if want := "cannot change " + s.Path() + "/config: not a directory"; got.Msg != want || !strings.HasSuffix(got.Hint, "\nInclude "+s.Path()) {
		t.Errorf("got %q with the hint %q, want %q and the line", got.Msg, got.Hint, want)
	}
}

func TestLauncherSurvivesUpgrade(t *testing.T) {
	dir := t.TempDir()
	programs := []string{dir + "/100% version 1", dir + "/it's a shim", dir + "/fleet"}
	for _, program := range programs {
		os.WriteFile(program, []byte("#!/bin/sh\necho \"$0\" \"$1\"\n"), 0o755)
	}
	s := written(t, dir, "fleet", "", programs[:2]...)

	launch := func() string {
		cmd := exec.Command("/bin/sh", "-c", s.Read().launcher+" argument")
		cmd.Env = []string{"PATH=" + dir}
		out, _ := cmd.CombinedOutput()
		return string(out)
	}
	for _, program := range programs {
		if got, want := launch(), program+" argument\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		os.Remove(program)
	}
	if got := launch(); !strings.Contains(got, "fleet ssh-setup") {
		t.Errorf("without fleet: got %q, want a hint", got)
	}
}

// workstation has its state in a new directory.
type workstation struct {
	localstate.Dirs
	t      *testing.T
	state  string
	logins int
}

func newWorkstation(t *testing.T) *workstation {
	home := t.TempDir()
	w := &workstation{t: t, Dirs: localstate.DirsOf(func(name string) string { return map[string]string{"HOME": home}[name] })}
	var err error
	w.state, err = w.State()
	check(t, err)
	return w
}

func (w *workstation) logIn(url string) *localstate.Plane {
	w.logins++
	expires := wire.Time{Time: time.Date(2030, 1, w.logins, 0, 0, 0, 0, time.UTC)}
	p, err := w.SaveLogin(w.t.Context(), url, "system", "key", wire.LoginAnswer{ExpiresAt: expires})
	check(w.t, err)
	return p
}

func (w *workstation) expectPlane(s Setup, want string) {
	w.t.Helper()
	if got, err := s.Plane(w.Dirs); got != want || s.Read().Plane != want {
		w.t.Errorf("got the plane %q, %v, and stored %q; want %q", got, err, s.Read().Plane, want)
	}
	if got := OfPlane(w.Dirs, want); !slices.Contains(got, s) {
		w.t.Errorf("got the setups %v for %s", got, want)
	}
}

func TestNamesStayWithTheirPlane(t *testing.T) {
	w := newWorkstation(t)
	p := w.logIn("https://acme.example")
	s := written(t, w.state, "fleet", p.URL())
	w.logIn("https://other.example")
	w.expectPlane(s, "https://acme.example")
	if got := OfPlane(w.Dirs, "https://other.example"); got != nil {
		t.Errorf("the other plane has the setups %v", got)
	}

	for _, url := range []string{"https://new.acme.example", "https://acme.example"} {
		check(t, p.RecordURLs(t.Context(), url, p.URL()))
		check(t, p.MoveToURL(t.Context(), w.Dirs, url))
		p, _ = w.OpenPlane(url)
		w.logIn("https://other.example")
		w.expectPlane(s, url)
	}
}

// settingsOf3948 is what that release wrote without --plane.
const settingsOf3948 = `# The machines of the plane of your last login; see fleet help ssh-setup.
Host *.work m_?????????????????????????? "!*'*"
    ProxyCommand env -u FLEET_PLANE FLEET_SIGN_KEY=/key /usr/bin/fleet ssh-proxy --suffix work -- '%n'
    User fleet
    HostKeyAlias fleet-workstation
    UserKnownHostsFile "/known_hosts"
    StrictHostKeyChecking yes
    Ciphers aes128-gcm@openssh.com

# The machines that fleet last saw:
Host web.work
`

func (w *workstation) setUpAs3948() Setup {
	s := written(w.t, w.state, "work", "")
	check(w.t, os.WriteFile(s.Path(), []byte(settingsOf3948), 0o600))
	return s
}

func TestUntiedSettingsGetOnlyPlane(t *testing.T) {
	w := newWorkstation(t)
	s := w.setUpAs3948()
	w.logIn("https://acme.example")
	w.expectPlane(s, "https://acme.example")

	got, _ := os.ReadFile(s.Path())
	for _, kept := range []string{"FLEET_SIGN_KEY=/key /usr/bin/fleet ssh-proxy", anyMachineID, "\nHost web.work\n"} {
		if !strings.Contains(string(got), kept) {
			t.Errorf("the settings lost %q:\n%s", kept, got)
		}
	}
}

func TestUntiedSettingsFailWithTwoPlanes(t *testing.T) {
	w := newWorkstation(t)
	s := w.setUpAs3948()
	w.logIn("https://acme.example")
	w.logIn("https://other.example")

	const want = "\nfleet --plane https://acme.example ssh-setup --suffix work\n"
	if got, err := s.Plane(w.Dirs); err == nil || !strings.Contains(fault.Of(err).Hint, want) {
		t.Errorf("got %q, %v; want a hint with %q", got, err, want)
	}
}

func FuzzNamesCannotChangeSettings(f *testing.F) {
	for _, name := range []string{"web-1.example", "a\n  ProxyCommand touch ran", "*", "a b", "-oX", ""} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		s := written(t, t.TempDir(), "fleet", "")
		before := s.Text()
		check(t, s.SaveNames([]string{name}))

		after, names := s.Text(), s.Read().names
		isPlain := name != "" && !strings.ContainsAny(name, " \t\n*?!'\"#=,")
		if after != before || (names != nil && (!isPlain || !slices.Equal(names, []string{name}))) {
			t.Errorf("got the names %q after:\n%s", names, after)
		}
	})
}
