package programs

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

const (
	sshLog  = "COUNT_SSH_LOG"  // the variable with the path of a file that gets a line for each start of ssh
	sshReal = "COUNT_SSH_REAL" // the variable with the path of the real ssh
)

// ActAsSSH makes the test program act as the program that CountSSH creates. If the test program was
// started under the name ssh, ActAsSSH records the start, and then replaces the process with the real
// ssh. Otherwise it does nothing. If a package has tests that use CountSSH, its TestMain must call
// ActAsSSH first.
func ActAsSSH() {
	log := os.Getenv(sshLog)
	if log == "" || filepath.Base(os.Args[0]) != "ssh" {
		return
	}

	f, err := os.OpenFile(log, os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = io.WriteString(f, strings.Join(os.Args, " ")+"\n")
	}
	if err == nil {
		err = syscall.Exec(os.Getenv(sshReal), os.Args, os.Environ())
	}

	os.Stderr.WriteString(err.Error() + "\n")
	os.Exit(1)
}

// CountSSH creates a program named ssh that records its starts. The program is a copy of the test binary, because
// fleet does not cache the results of ssh -G if ssh is a script. With the variables in environ, fleet finds this
// program instead of the real ssh. starts() returns the command lines of all starts since its previous call.
func CountSSH(t testing.TB) (environ []string, starts func() []string) {
	t.Helper()
	real, err := exec.LookPath("ssh")
	if err != nil {
		t.Skip("no ssh program in PATH")
	}

	dir := t.TempDir()
	log, program := filepath.Join(dir, "starts"), filepath.Join(dir, "ssh")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	code, err := os.ReadFile(self)
	if err != nil {
		t.Fatal(err)
	}

	if err := WriteExecutable(program, code); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(log, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	return []string{"PATH=" + dir + ":" + os.Getenv("PATH"), sshLog + "=" + log, sshReal + "=" + real}, func() []string {
		t.Helper()
		b, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(log, 0); err != nil {
			t.Fatal(err)
		}
		return strings.Split(string(b), "\n")[:strings.Count(string(b), "\n")]
	}
}
