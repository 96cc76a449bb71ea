package sftpserver

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/pkg/sftp"
)

const serveVariable = "FLEET_TEST_SERVE_SFTP"

func TestMain(m *testing.M) {
	if os.Getenv(serveVariable) == "" {
		os.Exit(m.Run())
	}
	if err := Serve(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// sideBySide plays a scene with both servers, each in a new directory. The outcomes and the files must be the same.
func sideBySide(t *testing.T, play func(t *testing.T, server string) (outcome string)) {
	t.Setenv(serveVariable, "1")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", "/usr/lib/openssh:/usr/libexec/openssh:/usr/libexec:"+os.Getenv("PATH"))
	openSSH, err := exec.LookPath("sftp-server")
	if err != nil {
		t.Skip("needs OpenSSH's sftp-server")
	}

	var results []string
	for _, server := range []string{openSSH, self} {
		dir := t.TempDir()
		t.Chdir(dir)
		results = append(results, strings.ReplaceAll(play(t, server), dir, "DIR")+describeTree(t))
	}
	if diff := cmp.Diff(results[0], results[1]); diff != "" {
		t.Errorf("(-OpenSSH +ours):\n%s", diff)
	}
}

func describeTree(t *testing.T) (text string) {
	err := filepath.Walk(".", func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		content, _ := os.ReadFile(path)
		target, _ := os.Readlink(path)
		text += fmt.Sprintf("\n%s %v %q old=%t %x", path, info.Mode(), target, info.ModTime().Year() < 2020, sha256.Sum256(content))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestCommandsOfSFTPBehaveAsWithOpenSSH(t *testing.T) {
	const script = `exec 2>&1; mkdir -p local/deep; mkdir -m 700 local/private; seq 200000 >local/large; echo x >local/private/key
chmod 400 local/private/key; touch -t 200101010000 local/large; head -c 100000 local/large >partial; echo kept >file; mkdir empty
sftp -q -b - -D "$0" <<END | grep -v '^[-dl]r'
put -r local plain
put -pr local exact
put -f local/large synced
reput local/large partial
get -r exact back
-rmdir file
-rm empty
-rmdir plain
-mkdir plain
-rename -l file synced
rename synced renamed
ln -s plain/deep link
ln file hard
put file link/../beside
-get missing
chmod 2750 plain
cp file copied
chmod -h 600 file
chown -h $(id -u) link
ls -l plain
ls -1a empty
ls -1 exact
cd link
pwd
END`
	sideBySide(t, func(t *testing.T, server string) string {
		out, err := exec.CommandContext(t.Context(), "sh", "-c", script, server).Output()
		if !bytes.Contains(out, []byte("Remote working directory")) {
			t.Errorf("%s: the script failed: %v\n%s", server, err, out)
		}
		return string(out)
	})
}

// sshfs and editors keep files open, which the sftp program never does.
func TestOpenFilesBehaveAsWithOpenSSH(t *testing.T) {
	sideBySide(t, func(t *testing.T, server string) (outcome string) {
		cmd := exec.CommandContext(t.Context(), server)
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		c, err := sftp.NewClientPipe(out, in)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		note := func(step string, err error) { outcome += fmt.Sprintf("%s fails: %t\n", step, err != nil) }
		os.WriteFile("log", []byte("first\n"), 0o644)
		f, err := c.OpenFile("log", os.O_WRONLY|os.O_APPEND)
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.WriteString(f, "second\n")
		note("append", err)
		note("rename", c.PosixRename("log", "log.1"))
		os.WriteFile("log", nil, 0o644)
		note("fchmod", f.Chmod(0o600))
		note("fsync", f.Sync())
		if info, err := f.Stat(); err != nil || info.Size() != int64(len("first\nsecond\n")) {
			t.Errorf("%s: got %v, %v for the renamed file", server, info, err)
		}
		note("close", f.Close())

		_, err = c.OpenFile("log", os.O_WRONLY|os.O_CREATE|os.O_EXCL)
		note("exclusive", err)
		note("truncate", c.Truncate("log", 3))
		note("utimes", c.Chtimes("log", time.Unix(1e9, 0), time.Unix(1e9, 0)))
		_, err = c.StatVFS(".")
		note("statvfs", err)
		if f, err = c.OpenFile(os.DevNull, os.O_WRONLY); err == nil {
			note("fsync of a device", f.Sync())
		}
		return outcome
	})
}
