package sshconfig

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
)

func TestMain(m *testing.M) {
	programs.ActAsSSH()
	os.Exit(m.Run())
}

// The very first command is an exception: it starts ssh twice, because ssh's defaults are not cached yet.
func TestSSHStartsAtMostOncePerHost(t *testing.T) {
	for what, c := range map[string]struct {
		config string
		script bool
		later  int // how often each further command starts ssh
	}{
		"plain":                     {"User u\n", false, 0},
		"Include of a wildcard":     {"Include conf.d/* */conf\n", false, 0},
		"tokens and variables":      {"IdentityAgent $SSH_AUTH_SOCK\nUserKnownHostsFile ${HOME}/%h\nIdentityFile ~/.ssh/%r\n", false, 0},
		"Match exec for other host": {"Match host other exec true\n", false, 0},
		"a jump host":               {"Host box\n  ProxyJump gate\n", false, 0},
		"Match exec":                {"Match exec true\n", false, 1},
		"Match exec and LogLevel":   {"Match exec true\n  LogLevel ERROR\n", false, 1},
		"CanonicalizeHostname":      {"CanonicalizeHostname yes\nCanonicalDomains invalid\n", false, 1},
		"ssh is a script":           {"User u\n", true, 1},
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.write("config", c.config)
			environ, starts := programs.CountSSH(t)
			for _, kv := range environ {
				k, v, _ := strings.Cut(kv, "=")
				t.Setenv(k, v)
			}

			if c.script {
				w.write("bin/ssh", "#!/bin/sh\nexec "+mustSSH(t)+" \"$@\"\n")
				if err := os.Chmod(filepath.Join(w.home, "bin/ssh"), 0o755); err != nil {
					t.Fatal(err)
				}
				t.Setenv("PATH", filepath.Join(w.home, "bin")+":"+os.Getenv("PATH"))
			}

			command := func() []string {
				t.Helper()
				if _, err := w.r.ResolveChain(t.Context(), "box", Flags{ConfigFile: filepath.Join(w.home, "config")}); err != nil {
					t.Fatal(err)
				}
				return starts()
			}

			hosts := 1 + strings.Count(c.config, "ProxyJump")
			if s := command(); len(s) != hosts+1 {
				t.Errorf("the first command started ssh %d times, want %d:\n%s", len(s), hosts+1, strings.Join(s, "\n"))
			}

			for range 2 {
				if s := command(); len(s) != c.later {
					t.Errorf("a later command started ssh %d times, want %d:\n%s", len(s), c.later, strings.Join(s, "\n"))
				}
			}

			w.write("config", c.config+"Port 2222\n")
			if s := command(); len(s) != hosts {
				t.Errorf("after a change, the command started ssh %d times, want %d:\n%s", len(s), hosts, strings.Join(s, "\n"))
			}
		})
	}
}

// A resolver for a person's command runs ssh in the environment and the directory of that command.
func TestPersonDecidesEnvironmentAndDirectory(t *testing.T) {
	needSSH(t)
	w := newWorld(t)
	w.write("config",
		"Match exec \"test -e here && test x$PLACE = xoffice\"\n  ProxyJump gate\nMatch all\n  IdentityAgent ${PLACE}/%n\n  IdentityFile ${PLACE}/key\n")
	w.write("desk/here", "")

	ask := func(dir, place string) *Config {
		t.Helper()
		environ := []string{"HOME=" + w.home, "PATH=" + os.Getenv("PATH"), "PLACE=" + place}
		r := Resolver{Cache: w.r.Cache, UserEnv: &UserEnv{Environ: environ, Dir: filepath.Join(w.home, dir)},
			Getenv: func(k string) string { v, _ := lookupVariable(environ, k); return v }}
		c, err := r.Resolve(t.Context(), "box", Flags{ConfigFile: "../config"})
		if err != nil {
			t.Fatal(err)
		}
		if at := filepath.Join(w.home, dir, place); c.IdentityAgent != at+"/box" || c.IdentityFiles[0] != at+"/key" {
			t.Errorf("%s: Resolve: got %+v, want the agent and key in the user's directory", place, c)
		}

		return c
	}

	for range 2 {
		if c := ask("desk", "office"); c.ProxyJump != "gate" {
			t.Error("the program of the Match exec did not run in the person's directory with the person's variables")
		}
		if c := ask("desk", "home"); c.ProxyJump != "" {
			t.Error("the answer belongs to another environment")
		}
		w.write("elsewhere/there", "")
		if c := ask("elsewhere", "office"); c.ProxyJump != "" {
			t.Error("the answer belongs to another directory")
		}
	}

	r := Resolver{UserEnv: &UserEnv{Environ: []string{"PATH=/nonexistent"}, Dir: "/"}, Getenv: func(string) string { return "" }}
	if _, err := r.findSSH(); err == nil {
		t.Error("ssh was found in the PATH of this process")
	}

	if _, err := exec.LookPath("ssh"); err != nil {
		t.Error(err)
	}
}
