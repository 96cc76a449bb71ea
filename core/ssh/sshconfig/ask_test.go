package sshconfig

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeSSH puts a script named ssh first in PATH.
func fakeSSH(t *testing.T, script string) {
	t.Helper()
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "ssh"), []byte("#!/bin/sh\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
}

const fakeAnswer = "echo 'user u'; echo 'hostname h'; echo 'port 22'; echo 'userknownhostsfile ~/.ssh/kh_%r'; echo 'identityagent ~/a_%r'\n"

// OpenSSH before 7.3 has no -J, and before 8.4 it prints most values unexpanded.
func TestOldSSHVersionsAreSupported(t *testing.T) {
	fakeSSH(t, `case " $* " in *" -J "*) echo "unknown option -- J" >&2; exit 255;; esac
`+fakeAnswer)
	c, err := Resolver{Getenv: os.Getenv}.Resolve(t.Context(), "box", Flags{})
	if err != nil {
		t.Fatal(err)
	}
	_, home := currentAccount()
	if len(c.UserKnownHostsFiles) != 1 || c.UserKnownHostsFiles[0] != home+"/.ssh/kh_u" || c.IdentityAgent != home+"/a_u" {
		t.Errorf("Resolve: got UserKnownHostsFiles %q, IdentityAgent %q; want both paths expanded", c.UserKnownHostsFiles, c.IdentityAgent)
	}
}

func TestErrorsOfSSHAreReported(t *testing.T) {
	for what, c := range map[string]struct{ script, words string }{
		"prints nothing":   {"exit 0", "is missing the host, user or port"},
		"prints garbage":   {"head -c 2000 /dev/urandom", "is missing the host, user or port"},
		"prints no end":    {"yes", "more than"},
		"fails in silence": {"exit 3", "exit status 3"},
		"has another port": {"echo 'user u'; echo 'hostname h'; echo 'port 0'", "is missing the host, user or port"},
		"says where it is": {"echo '/etc/ssh/ssh_config: line 7: Bad configuration option: x' >&2; echo '/etc/ssh/ssh_config: terminating, 1 bad configuration options' >&2; exit 255",
			"ssh_config: line 7: Bad configuration option: x"},
		"says very much":   {"for i in 1 2 3 4 5 6 7; do echo line $i >&2; done; exit 255", "line 4; and 3 more"},
		"says it on a tty": {"echo 'Pseudo-terminal will not be allocated because stdin is not a terminal.' >&2; echo real >&2; exit 255", ": real"},
	} {
		t.Run(what, func(t *testing.T) {
			fakeSSH(t, c.script)
			_, err := Resolver{Getenv: os.Getenv}.Resolve(t.Context(), "box", Flags{})
			if err == nil || !strings.Contains(err.Error(), c.words) || strings.Contains(err.Error(), "terminating") {
				t.Errorf("%v, want %q", err, c.words)
			}
		})
	}
}

// A person sees ssh's warnings every time, even if the result of ssh -G comes from the cache.
func TestWarningsAreShownWithCachedAnswers(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config", "User u\n")
	for i := range 2 {
		c := w.ask("box", Flags{IdentityFiles: []string{"/is/not/there"}})
		if cached(c) != (i == 1) || len(c.Warnings()) != 1 || !strings.Contains(c.Warnings()[0], "/is/not/there") || len(c.MissingIdentities) != 1 {
			t.Errorf("ask: got %v, %v; want one warning about the missing identity, cached on the second call", c.DescribeOrigin(), c.Warnings())
		}
	}
}

// Without -F, ssh reads the files of the account and of the system.
func TestCachedAnswerForAccountConfiguration(t *testing.T) {
	needSSH(t)
	r := Resolver{Getenv: os.Getenv, Cache: testCache(t)}
	for range 2 {
		c, err := r.ResolveForDisplay(t.Context(), "host-of-no-one.invalid", Flags{})
		if err != nil {
			t.Skipf("this account's configuration is not usable: %v", err)
		}

		fresh, err := Resolver{Getenv: os.Getenv}.ResolveForDisplay(t.Context(), "host-of-no-one.invalid", Flags{})
		if err != nil {
			t.Fatal(err)
		}

		for i, l := range fresh.ExpandedLines() {
			if c.ExpandedLines()[i] != l {
				t.Errorf("%s: %v, want %v", c.DescribeOrigin(), c.ExpandedLines()[i], l)
			}
		}
	}
}

func TestAbsoluteChangesOnlyRelativeNames(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}

	f := Flags{ConfigFile: "c", IdentityFiles: []string{"k", "/abs", "~/k", "%d/k", "${X}/k", "none"}, ProxyJump: "j", Options: []string{"IdentityFile=k"}}
	a := f.WithAbsolutePaths()
	want := strings.Join([]string{dir + "/k", "/abs", "~/k", "%d/k", "${X}/k", "none"}, " ")
	if a.ConfigFile != dir+"/c" || strings.Join(a.IdentityFiles, " ") != want || a.ProxyJump != "j" || f.IdentityFiles[0] != "k" {
		t.Errorf("WithAbsolutePaths: got %+v, want absolute file names, with the jump host and the original unchanged", a)
	}

	for _, name := range []string{"", "none", "NONE"} {
		if got := (Flags{ConfigFile: name}).WithAbsolutePaths().ConfigFile; got != name {
			t.Errorf("%q became %q", name, got)
		}
	}
}

func TestFlagsOfRefusesInvalidFlags(t *testing.T) {
	for _, args := range [][]string{{"-p", "x"}, {"-p", "0"}, {"-p"}, {"-Z", "x"}, {"host"}} {
		if f, err := ParseFlags(args); err == nil {
			t.Errorf("%q: ParseFlags: got %+v, want an error", args, f)
		}
	}
}

func TestAddressNeedsNoSSH(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	r := resolver("/home/x")
	for dest, want := range map[string]string{"192.0.2.1": "192.0.2.1:22", "[2001:db8::1]:2200": "[2001:db8::1]:2200"} {
		c, err := r.Resolve(t.Context(), dest, Flags{})
		if err != nil || !strings.HasSuffix(c.String(), "@"+want) {
			t.Errorf("%s: Resolve: got %v, error %v; want the address as given", dest, c, err)
		}
	}

	for _, f := range []Flags{{ProxyJump: "x"}, {ConfigFile: "x"}, {Options: []string{"Port=1"}}} {
		if _, err := r.Resolve(t.Context(), "u@192.0.2.1", f); !errors.Is(err, errNoSSH) {
			t.Errorf(`%+v: Resolve("u@192.0.2.1", f): got %v, want errNoSSH`, f, err)
		}
	}
}
