//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/lab/wan"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// sums prints the hash of every file in the version directories that have their final name.
const sums = "cd ~/.local/share/fleet-agent/*/versions 2>/dev/null && for v in [0-9a-f]*; do [ -d \"$v\" ] && find \"$v\" -type f -exec sha256sum {} + | sort; done; true"

// TestInterruptedUploadLeavesNoPartialVersion resets the connection at random points of an
// install. A version directory with its final name is always complete, and the next install
// succeeds.
func TestInterruptedUploadLeavesNoPartialVersion(t *testing.T) { // R3, R6
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", NoLinger: true}, {Name: "eve", NoLinger: true}},
		SSHDConfig: "UsePAM no\n", Also: []lab.Server{{Port: portNoSFTP, NoSFTP: true, SSHDConfig: "UsePAM no\n"}}})

	archive, err := filepath.Glob(filepath.Join(bin, "artifacts", "fleet-agent-linux-amd64.tar.gz"))
	if err != nil || len(archive) != 1 {
		t.Fatalf("got archive %v, error %v; want 1 entry in archive and no error", archive, err)
	}

	st, err := os.Stat(archive[0])
	if err != nil {
		t.Fatal(err)
	}

	seed := tier.Seed(t)
	for account, port := range map[string]string{"dana": "22", "eve": fmt.Sprint(portNoSFTP)} {
		random := rand.New(rand.NewPCG(seed, uint64(len(port))))
		t.Run(account, func(t *testing.T) {
			t.Parallel()
			w := w.as(t)
			proxy, err := wan.Listen(t.Context(), w.lab.PlaneAddr()+":0", net.JoinHostPort(h.Addr(), port), wan.Profile{})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { proxy.Close() })

			_, at, _ := net.SplitHostPort(proxy.Addr())
			args := []string{"install", account + "@" + w.lab.PlaneAddr(), "-p", at,
				"-i", w.lab.KeyPath(), "--name", account, "--fingerprint", w.fingerprint(h), "--json"}
			var named []string

			cut := 0
			for i := range 5 {
				// Cut the connection somewhere between the SSH handshake and the steps after the upload. In the last
				// two rounds, the install can succeed, because the upload resumes over a new connection.
				n := 1 + random.Int64N(20<<10)
				switch {
				case i >= 3:
					n = st.Size()/3 + random.Int64N(st.Size()*2/3+st.Size()/50)
				case i > 0:
					n = 1 + random.Int64N(256<<10) // too little for the upload to make progress
				}

				proxy.ResetAfter(wan.Up, n)
				r := w.run("fleet", args...)
				if r.exit != 0 {
					cut++
					if !strings.Contains(r.err, `"message"`) {
						t.Errorf("a connection that was cut after %d bytes: want an error, got %s", n, r)
					}
				}

				named = append(named, w.sh(h, account, sums))
			}

			if cut < 3 {
				t.Errorf("only %d of the installs were cut off", cut)
			}

			proxy.ResetAfter(wan.Up, 0)
			w.reinstall(h, account)
			whole := w.sh(h, account, sums)
			for i, s := range named {
				if s != "" && s != whole {
					t.Errorf("after cut %d the machine had\n%s\nand in the end\n%s", i+1, s, whole)
				}
			}

			// The running agent has temporary files too, but each only for a moment.
			w.nothing(h, account, "cd ~/.local/share/fleet-agent/* && ls -d versions/.[!.]* .[!.]* 2>/dev/null")
			w.must("fleet", "exec", account, "--", "true")
		})
	}
}

// TestRepairKeepsRunningProgram repairs an installation while its agent runs. The running
// file does not change, and new files replace the altered ones. Every rename stays within
// one directory, so that a file keeps the security label of its directory.
func TestRepairKeepsRunningProgram(t *testing.T) { // R3
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	pid := strings.TrimSpace(w.sh(h, "root", "pgrep -o -x agentd")) // -o selects the oldest, because a child is also named agentd until it calls exec
	running := func() string { return w.sh(h, "root", "sha256sum </proc/"+pid+"/exe; stat -Lc %i /proc/"+pid+"/exe") }
	before := running()
	w.sh(h, "dana", "cd "+dataGlob+"/current && cp agentd x && echo more >>x && mv -f x agentd && sed -i 's/a/b/' plugins.lock")

	data := strings.TrimSpace(w.sh(h, "dana", "cd "+dataGlob+" && pwd -P"))
	renames := watchRenames(t, h.Root(),
		[]string{data, data + "/versions", data + "/service", "/home/dana/.config/systemd/user", "/home/dana/.local/share/fleet-agent"})
	var doc wire.InstallResult
	if err := json.Unmarshal([]byte(w.must("fleet", w.installArgs(h, "dana", "box", "--json")...)), &doc); err != nil {
		t.Fatal(err)
	}
	if doc.Artifact == nil || !doc.Artifact.Sent {
		t.Errorf("want an uploaded artifact, got %+v", doc.Artifact)
	}
	if within, across := renames(); across != 0 || within == 0 {
		t.Errorf("%d renames within a directory, %d from one to another", within, across)
	}
	if now := w.sh(h, "root", "sha256sum </proc/"+pid+"/exe 2>/dev/null || true"); now != "" && !strings.HasPrefix(before, now) {
		t.Errorf("the running agent was %s and is %s", before, now)
	}
	if said := w.must("fleet", append([]string{"test"}, w.dest(h, "dana")...)...); !strings.Contains(said, "already on the machine") {
		t.Errorf("want the text that the artifact is already on the machine, got %s", said)
	}
	w.must("fleet", "exec", "box", "--", "true")
}

// watchRenames starts to count renames. The returned function reports how many renames stayed
// within a watched directory, and how many moved a file into or out of one.
func watchRenames(t *testing.T, root string, dirs []string) func() (within, across int) {
	t.Helper()
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })

	watched := 0
	for _, d := range dirs {
		if _, err := unix.InotifyAddWatch(fd, filepath.Join(root, d), unix.IN_MOVED_FROM|unix.IN_MOVED_TO); err == nil {
			watched++
		}
	}

	if watched < 3 {
		t.Fatalf("%d directories can be watched", watched)
	}

	return func() (within, across int) {
		buf := make([]byte, 1<<20)
		n, err := unix.Read(fd, buf)
		if err != nil {
			return 0, 0
		}

		from := map[uint32]int32{}
		for at := 0; at+unix.SizeofInotifyEvent <= n; {
			field := func(i int) uint32 {
				return uint32(buf[at+i]) | uint32(buf[at+i+1])<<8 | uint32(buf[at+i+2])<<16 | uint32(buf[at+i+3])<<24
			}
			wd, mask, cookie, length := int32(field(0)), field(4), field(8), field(12)
			at += unix.SizeofInotifyEvent + int(length)

			switch was, known := from[cookie]; {
			case mask&unix.IN_MOVED_FROM != 0:
				from[cookie] = wd
			case known && was == wd:
				within++
				delete(from, cookie)
			default:
				across++
			}
		}

		return within, across + len(from)
	}
}
