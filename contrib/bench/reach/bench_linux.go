// Command reach compares the speed of fleet and ssh on the same lab hosts, and prints medians
// in milliseconds. It has these parts:
//
//   - warm: commands over open connections, with and without a round trip of 100 ms, and
//     commands on many accounts
//   - connect: commands that first have to open a connection to the host
//   - trips: the same with a round trip of one second, to count the round trips
//   - script: scripts of ten commands that begin without a connection
//   - plainssh: ssh through fleet ssh-setup
//   - jumps: new connections through two jump hosts
//   - many: installs and commands on many machines, compared with pdsh, clush and pssh, and behind a jump host
//   - sudo: commands as root on one and on many hosts, compared with the same tools and sudo
//   - links: commands among few and many links
//   - copies: copies of large and small files
//   - gigabyte: only the large file, without added delay
//   - smallfiles: only the small files, without added delay
//   - copybytes: the bytes that copies send, compared with rsync -z
//   - recopy: copies of a large tree over an existing one on a slow link, compared with rsync -az
//   - sources: a copy with 100 source arguments, compared with rsync
//   - image: an upload over a changed file of the same size, compared with rsync
//   - pipe: tar through fleet exec -i, compared with ssh
//   - watches: reports of changed files
//   - sessions: session starts, memory of session hosts, keystrokes and output
//   - distance: returning to a session, Ctrl-C, input and forwards at a round trip of 100 ms
//   - streams: bulk streams at a round trip of 100 ms, over SSH and through a relay
//   - sharing: keystrokes during a copy, and a copy beside an idle shell
//   - depot: --file and --fetch through a distant depot, as a fraction of curl's time; -rows selects the links and data
//   - downloaders: a relayed shell, team rm and check-ins while -devices simulated devices download from the depot
//   - relayed: output, forwards and copies through a nearby relay, compared with ssh and scp through a TCP proxy
//   - cipher: the CPU time of a relay on a processor without AES instructions, compared with sshd
//   - scrollback: the bytes that fleet attach receives after a file listing, compared with tmux
//   - throughput: fleet run --file through a nearby depot to a machine
//   - orders: fleet run on one machine
//   - first: the first command to an idle machine behind NAT, compared with ssh -J through a reverse tunnel
//
// The first argument is the directory of the programs, which must contain artifacts/. An
// optional second argument selects one part. Flags before the arguments set the sizes of the parts "many" and "sudo".
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

func main() {
	var size manySize
	flag.IntVar(&size.machines, "machines", 100, "the number of machines")
	flag.IntVar(&size.parallel, "parallel", 32, "how many machines are served at once")
	flag.IntVar(&size.rounds, "rounds", 5, "how often each tool runs")
	flag.IntVar(&size.behind, "behind", 1000, "the number of connections through the jump host")
	tree := flag.String("tree", "", "the `directory` that the part recopy copies (default: the source of Go's standard library)")
	rows := flag.String("rows", "far,text,lossy,mid,tree,443,release", "the `rows` of the part depot")
	devices := flag.Int("devices", 2000, "the number of devices in the part downloaders")
	flag.Parse()
	if flag.NArg() < 1 || flag.NArg() > 2 || min(size.machines, size.parallel, size.rounds, size.behind) < 1 {
		fmt.Fprintln(os.Stderr, "usage: reach [-machines N] [-parallel N] [-rounds N] [-behind N] [-tree DIR] [-rows LIST] [-devices N] BIN [PART]")
		os.Exit(2)
	}

	if err := run(context.Background(), flag.Arg(0), flag.Arg(1), size, recopiedTree(*tree), depotRows(*rows), downloaderCount(*devices)); err != nil {
		fmt.Fprintln(os.Stderr, "reach:", err)
		os.Exit(1)
	}
}

type quiet struct{}

func (quiet) Logf(string, ...any) {}

func run(ctx context.Context, bin, part string, size manySize, tree recopiedTree, rows depotRows, devices downloaderCount) error {
	if err := lab.Available(); err != nil {
		return fmt.Errorf("the lab cannot run: %w", err)
	}

	bin, err := filepath.Abs(bin)
	if err != nil {
		return err
	}

	for _, p := range []struct {
		name string
		do   func(context.Context, *bench) error
	}{{"warm", warm}, {"connect", connect}, {"trips", trips}, {"jumps", jumps}, {"many", size.measure}, {"sudo", size.throughSudo},
		{"script", script}, {"links", links}, {"copies", copies}, {"gigabyte", gigabyte}, {"smallfiles", smallCopies},
		{"copybytes", copyBytes}, {"watches", watches}, {"sessions", sessions}, {"distance", distance}, {"streams", streams},
		{"plainssh", plainSSH}, {"sources", manySources}, {"image", changedImage}, {"pipe", pipedInput},
		{"recopy", tree.measure}, {"sharing", sharing}, {"throughput", throughput}, {"orders", orders}, {"meetings", relays},
		{"depot", rows.measure}, {"downloaders", devices.measure}, {"relayed", relayedStreams}, {"cipher", relayCipher}, {"scrollback", scrollback},
		{"first", firstCommand}} {
		if part != "" && part != p.name {
			continue
		}
		if err := with(ctx, bin, p.do); err != nil {
			return err
		}
	}

	return nil
}

// with runs one part of the measurements in its own lab and temporary directory, and removes both
// afterwards.
func with(ctx context.Context, bin string, part func(context.Context, *bench) error) (err error) {
	l, err := lab.New(ctx, quiet{}, lab.Options{Label: "reach"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()

	dir, err := os.MkdirTemp("/tmp", "frb")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b := &bench{lab: l, dir: dir, bin: bin, login: godebug(), pace: []string{"--test-floor", "500ms", "--check-interval", "2s"}}
	defer b.stop()
	return part(ctx, b)
}

// line is an operation to measure, with the name that is printed for it.
type line struct {
	name string
	do   func() error
}

// turns() measures the operations alternately for the given number of rounds, and prints the
// distribution of the time of each.
func turns(rounds int, lines ...line) error {
	return turnsApart(rounds, func() error { return nil }, lines...)
}

// turnsApart is like turns, but calls before() ahead of each operation. The measured times do not
// include these calls.
func turnsApart(rounds int, before func() error, lines ...line) error {
	times := make([][]time.Duration, len(lines))
	for range rounds {
		for i, l := range lines {
			if err := before(); err != nil {
				return err
			}
			begin := time.Now()
			if err := l.do(); err != nil {
				return err
			}
			times[i] = append(times[i], time.Since(begin))
		}
	}

	for i, l := range lines {
		spread(l.name, times[i])
	}

	return nil
}

// spread prints the median, the minimum and the 99th percentile of the measured times. With fewer than 100
// measurements, the 99th percentile equals the maximum.
func spread(name string, took []time.Duration) {
	slices.Sort(took)
	n := len(took)
	fmt.Printf("%-66s %8.2f ms (min %.2f, p99 %.2f)\n", name+":", ms(took[n/2]), ms(took[0]), ms(took[n*99/100]))
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// bench is the lab, the directories and the plane for one part of the measurements.
type bench struct {
	lab      *lab.Lab
	dir, bin string
	planed   *exec.Cmd
	link     *lab.Link // see farHost
	login    string    // a line for the /etc/environment of a farBox
	pace     []string  // the flags of planed that set the check-in interval
}

func (b *bench) line(name, program string, args ...string) line {
	return line{name, func() error { return b.do(program, args...) }}
}

// config writes an ssh configuration and its known_hosts file.
func (b *bench) config(hosts, known string) (file string, err error) {
	hosts += fmt.Sprintf("Host *\n  IdentityFile %s\n  IdentitiesOnly yes\n  UserKnownHostsFile %s/known\n  BatchMode yes\n", b.lab.KeyPath(), b.dir)
	file = filepath.Join(b.dir, "config")
	if err := os.WriteFile(filepath.Join(b.dir, "known"), []byte(known), 0o600); err != nil {
		return "", err
	}
	return file, os.WriteFile(file, []byte(hosts), 0o600)
}

func (b *bench) cmd(name string, args ...string) *exec.Cmd {
	if !slices.Contains([]string{"ssh", "scp", "sh", "xargs"}, name) && !filepath.IsAbs(name) {
		name = filepath.Join(b.bin, name)
	}
	c := exec.Command(name, args...)
	c.Env = []string{"HOME=" + b.dir + "/home", "PATH=" + b.bin + ":/usr/bin:/bin:/usr/sbin:/sbin", "FLEET_NO_INPUT=1", "LANG=C.UTF-8", godebug()}
	return c
}

// godebug returns this process's GODEBUG as K=V, so that a setting such as cpu.sha=off applies to the measured programs.
func godebug() string { return "GODEBUG=" + os.Getenv("GODEBUG") }

func (b *bench) do(name string, args ...string) error {
	if out, err := b.cmd(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

// b.plane starts a plane and logs in.
func (b *bench) plane(ctx context.Context) error {
	l := b.lab
	if err := os.Mkdir(b.dir+"/home", 0o700); err != nil {
		return err
	}

	url := "https://" + l.PlaneAddr() + ":8443"
	out, err := b.cmd("planed", "init", "--data", b.dir+"/plane", "--url", url, "--owner", "dana", "--json").Output()
	if err != nil {
		return fmt.Errorf("planed init: %w", err)
	}

	var made wire.PlaneInitResult
	if err := json.Unmarshal(out, &made); err != nil {
		return err
	}

	b.planed = b.cmd("planed", append([]string{"serve", "--data", b.dir + "/plane", "--listen", l.PlaneAddr() + ":8443"}, b.pace...)...)
	if err := b.planed.Start(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	return lab.Poll(ctx, func() error {
		return b.do("fleet", "login", url, "--ca-pin", made.CAPin, "--invite-file", made.InviteFile, "--key", l.KeyPath())
	})
}

func (b *bench) stop() {
	if b.link != nil {
		b.link.Close()
	}
	if b.planed != nil && b.planed.Process != nil {
		b.planed.Process.Kill()
		b.planed.Wait()
	}
}
