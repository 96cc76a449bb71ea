// Command lists measures the commands that find, list and delete machines, with the real fleet and
// planed over loopback. Each command starts its own process and its own TLS connection. No machine
// sends check-ins meanwhile.
//
//	make build && go run ./contrib/bench/lists -machines 1000000 -keep /var/tmp/million
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/datadir"
)

// lot is how many machines one command deletes.
const lot = 10_000

// bench is a plane and a workstation in a temporary directory.
type bench struct {
	bin, dir, data     string
	machines, planePID int
	short, cold        bool
}

func main() {
	var b bench
	flag.StringVar(&b.bin, "bin", "bin", "directory of the programs")
	flag.IntVar(&b.machines, "machines", 2*lot, "number of machines: a multiple of 10000, at least 20000")
	keep := flag.String("keep", "", "keep the generated store in this directory, and use a copy of it in later runs")
	flag.BoolVar(&b.short, "short", false, "skip the commands that read the whole store")
	flag.BoolVar(&b.cold, "cold", false, "remove the store from the page cache before the start")
	flag.Parse()
	if b.machines < 2*lot || b.machines%lot != 0 {
		log.Fatal("-machines must be a multiple of 10000, at least 20000")
	}

	if err := b.run(*keep); err != nil {
		log.Fatal(err)
	}
}

func (b *bench) run(keep string) (err error) {
	if b.dir, err = os.MkdirTemp("", "lists-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)

	b.data = filepath.Join(b.dir, "plane")
	addr, err := port.Reserve()
	if err != nil {
		return err
	}

	var plane wire.PlaneInitResult
	out, err := b.command("planed", "init", "--data", b.data, "--url", "https://"+addr, "--owner", "dana", "--json").Output()
	if err := errors.Join(err, json.Unmarshal(out, &plane)); err != nil {
		return fmt.Errorf("planed init: %w", err)
	}

	if err := b.prepareStore(keep); err != nil {
		return err
	}

	if b.cold {
		if err := quietly(exec.Command("dd", "if="+filepath.Join(b.data, datadir.FileStore), "iflag=nocache", "count=0")); err != nil {
			return err
		}
	}

	fmt.Printf("%d machines\n", b.machines)
	if err := b.serve(addr, plane); err != nil || b.short {
		return err
	}

	if err := b.measure("planed check, with the plane stopped", 1, anyLines, "planed", "check", "--data", b.data); err != nil {
		return err
	}

	backup := filepath.Join(b.dir, "backup.db")
	if err := quietly(b.command("planed", "backup", "--data", b.data, backup)); err != nil {
		return err
	}

	return b.measure("planed restore", 1, anyLines, "planed", "restore", "--data", b.data, backup, "--accept-lost-deletions")
}

// prepareStore fills the store of the plane, or replaces it by a copy of the kept store.
func (b *bench) prepareStore(keep string) error {
	path, kept := filepath.Join(b.data, datadir.FileStore), filepath.Join(keep, fmt.Sprintf("%d.db", b.machines))
	if _, err := os.Stat(kept); err == nil && keep != "" {
		return errors.Join(quietly(exec.Command("cp", kept, path)), quietly(exec.Command("sync", path)))
	}
	if err := fill(path, b.machines); err != nil || keep == "" {
		return err
	}
	if err := errors.Join(os.MkdirAll(keep, 0o700), quietly(exec.Command("cp", path, kept+".new")), quietly(exec.Command("sync", kept+".new"))); err != nil {
		return err
	}
	return os.Rename(kept+".new", kept)
}

// serve starts the plane, logs in and measures the commands of fleet.
func (b *bench) serve(addr string, plane wire.PlaneInitResult) error {
	server, began := b.command("planed", "serve", "--data", b.data, "--listen", addr), time.Now()
	server.Stderr = os.Stderr
	if err := server.Start(); err != nil {
		return err
	}

	used := b.watchCPU()
	b.planePID = server.Process.Pid
	defer server.Wait()
	defer server.Process.Signal(syscall.SIGTERM)

	for port.Await(context.Background(), addr) != nil {
		if time.Since(began) > 5*time.Minute {
			return errors.New("planed does not listen")
		}
	}

	report("planed serve, until it listens", time.Since(began), rssAnon(b.planePID), used(1))
	key := filepath.Join(b.dir, "key")
	if err := errors.Join(
		os.Remove(plane.InviteFile), // a store from -keep does not know this invitation, so recover-owner creates a new one
		quietly(b.command("planed", "recover-owner", "--data", b.data, "--owner", "dana")),
		quietly(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)),
		quietly(b.command("fleet", "login", "https://"+addr, "--ca-pin", plane.CAPin, "--key", key, "--invite-file", plane.InviteFile)),
	); err != nil {
		return err
	}

	peak := watchMemory(server.Process.Pid)
	err := b.commands()
	report("planed serve, during all commands", time.Since(began), peak(), "")
	return err
}

func (b *bench) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(b.bin, program), args...)
	cmd.Env = []string{"HOME=" + b.dir, "XDG_RUNTIME_DIR=" + b.dir, "PATH=/usr/bin:/bin"}
	return cmd
}

func quietly(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}
