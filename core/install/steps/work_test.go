package steps

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
)

func TestWorkScriptCountsWorkspacesAndSessions(t *testing.T) {
	host := exec.Command("cat")
	host.Args[0] = "agentd-shim"
	stdin, err := host.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := host.Start(); err != nil {
		t.Fatal(err)
	}
	defer host.Wait()
	defer stdin.Close()

	lives, other := strconv.Itoa(host.Process.Pid)+"\n", strconv.Itoa(os.Getpid())+"\n"
	for name, x := range map[string]struct {
		files map[string]string
		want  string
	}{
		"nothing": {nil, "0 0\n"},
		"what is over": {map[string]string{
			"workspaces/.records/.a.json.fleet-tmp-1": "",    // an incomplete record
			"sessions/s_ended/lock":                   lives, // the PID now belongs to another session's host
			"sessions/s_ended/exit":                   "{}",
			"sessions/s_crashed/lock":                 other, // the PID was reused
			"sessions/s_unbegun/spool":                "",
		}, "0 0\n"},
		"work": {map[string]string{
			"workspaces/.records/a.json": "{}",
			"workspaces/.records/b.json": "{}",
			"sessions/s_runs/lock":       lives,
		}, "2 1\n"},
		"a meeting and a session over it": {map[string]string{
			"workspaces/.records/a.json": "{}",
			"sessions/s_meeting/lock":    lives,
			"sessions/s_meeting/record":  `{"id":"s_meeting","meeting":{"session":"s_meeting","signer":""}}`,
			"sessions/s_over/lock":       lives,
			"sessions/s_over/record":     `{"id":"s_over","meeting":{"session":"s_meeting","signer":""}}`,
		}, "1 1\n"},
		"a lock that cannot be read": {map[string]string{
			"workspaces/.records/a.json":        "{}",
			"sessions/s_unclear/lock/directory": "",
		}, "1 1\n"},
		"a directory that cannot be read": {map[string]string{"sessions": ""}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "a directory")
			for path, content := range x.files {
				path = filepath.Join(dir, path)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}

			out, err := exec.Command("sh", "-c", countWorkScript, "sh", dir).Output()
			if (err != nil) != (x.want == "") || string(out) != x.want {
				t.Errorf("the script printed %q (%v), want %q", out, err, x.want)
			}
		})
	}
}

func TestFallbackDirectoryOfAnotherAccountIsIgnored(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a directory to another account")
	}

	data, fallback := t.TempDir(), t.TempDir()
	for _, dir := range []string{data + "/workspaces/.records/a.json", fallback + "/reserve/s_unclear/lock"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	for owner, want := range map[int]string{0: "1 1\n", 65534: "1 0\n"} {
		if err := os.Chown(fallback, owner, -1); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command("sh", "-c", countWorkScript, "sh", data, "", fallback).Output(); err != nil || string(out) != want {
			t.Errorf("with the owner %d, the script printed %q (%v), want %q", owner, out, err, want)
		}
	}
}
