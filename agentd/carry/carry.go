// Package carry brings the files of an order before its command, and packs the files to fetch after it. It runs as a
// process of its own in the order's session, in place of the command.
//
// # Invariants
//
//  1. The command starts only after all files have arrived, and each object has the hash that the signed order names.
//     Otherwise the order ends with ExitNoFiles.
//  2. The transfer is part of the job. The time limit and a stop end it, a restart of agentd does not, and it uses none
//     of agentd's memory.
//  3. The files to fetch are packed before the session ends, so a later order cannot change them. The archive appears
//     as a whole and never changes, which lets package upload continue at any object.
//  4. Fetching does not change the command's exit code. The archive itself says what is missing from it.
//
// The package must know neither the plane nor how sessions are created.
package carry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/parcel"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// ExitNoFiles is the exit code of an order whose files have not arrived. env(1) has it for its own failures too.
const ExitNoFiles = 125

// plan is the content of shim.CarryFile.
type plan struct {
	URL        string           `json:"url"`
	Pin        string           `json:"pin"`
	Proxy      string           `json:"proxy"`
	NoProxy    string           `json:"no_proxy"`
	ProxyRoots string           `json:"proxy_roots"`
	Files      *wire.OrderFiles `json:"files"`
	Enter      bool             `json:"enter"` // the command starts in the directory of the files
	Fetch      []wire.Exact     `json:"fetch"`
}

// Format implements fmt.Formatter, because a plan contains secrets.
func (plan) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[plan]") }

// PlanFor returns the content of shim.CarryFile for an order, or nil if no files travel with it.
func PlanFor(o *wire.Order, route depot.Route) []byte {
	d := o.Depot
	if d.Content() == nil {
		return nil
	}
	text, err := json.Marshal(plan{
		URL:        d.URL,
		Pin:        d.Pin,
		Proxy:      route.Proxy.URL.Reveal(),
		NoProxy:    route.Proxy.NoProxy,
		ProxyRoots: route.ProxyRoots,
		Files:      d.Files,
		Enter:      o.Dir == "" && o.Workspace == "",
		Fetch:      d.Fetch,
	})
	if err != nil {
		panic(err) // cannot happen: the plan has only strings and numbers
	}
	return text
}

// Main runs the command of the session in dir, and returns its exit code. It may replace the process instead.
func Main(ctx context.Context, dir string, argv []string, stderr io.Writer) int {
	var p plan
	path := filepath.Join(dir, shim.CarryFile)
	err := errors.Join(durable.ReadJSON(path, &p), os.Remove(path))
	if err == nil && p.Files != nil {
		err = p.bring(ctx, filepath.Join(dir, shim.FilesDir))
	}
	if err != nil {
		fmt.Fprintf(stderr, "agentd: the command has not run, because its files have not arrived: %v\n", err)
		return ExitNoFiles
	}
	program, err := exec.LookPath(argv[0])
	if errors.Is(err, exec.ErrDot) { // the order's PATH asks for it
		err = nil
	}
	if err == nil && len(p.Fetch) == 0 {
		err = shim.StartLikeShell(program, argv, shim.Exec)
	}
	var status syscall.WaitStatus
	if err == nil {
		status, err = run(program, argv)
	}
	if err != nil {
		fmt.Fprintf(stderr, "agentd: cannot start %s: %v\n", argv[0], err)
	}
	if len(p.Fetch) > 0 {
		pack(dir, p.Fetch, stderr)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, exec.ErrNotFound):
		return 127
	case err != nil:
		return 126
	}
	return exitLike(status)
}

func (p *plan) bring(ctx context.Context, dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := fits(dir, p.Files.SizeBytes); err != nil {
		return err
	}
	defer depot.CollectEarly()()
	route := depot.Route{Proxy: proxy.Setting{URL: secret.Of(p.Proxy), NoProxy: p.NoProxy}, ProxyRoots: p.ProxyRoots}
	client := depot.NewClient(p.URL, p.Pin, route)
	defer client.Close()
	archive, err := depot.ReceiveFiles(ctx, client.Follow, p.Files)
	if err != nil {
		return err
	}
	defer archive.Close()
	if _, err := parcel.Unpack(archive, dir, true); err != nil {
		return err
	}
	if err := os.Setenv("FLEET_FILES", dir); err != nil || !p.Enter {
		return err
	}
	return errors.Join(os.Chdir(dir), os.Setenv("PWD", dir))
}

// run waits for the command. A signal that ends the job reaches the command by itself, and must leave this process
// time to pack.
func run(program string, argv []string) (syscall.WaitStatus, error) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT)
	var process *os.Process
	err := shim.StartLikeShell(program, argv, func(path string, argv []string) (err error) {
		process, err = os.StartProcess(path, argv, &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}})
		return err
	})
	if err != nil {
		return 0, err
	}
	state, err := process.Wait()
	if err != nil {
		return 0, err
	}
	return state.Sys().(syscall.WaitStatus), nil
}

// exitLike returns the command's exit code as a shell reports it. If a signal of a shutdown has ended the command, it
// ends this process too, because agentd recognizes a shutdown by that.
func exitLike(status syscall.WaitStatus) int {
	if !status.Signaled() {
		return status.ExitStatus()
	}
	if sig := status.Signal(); sig == syscall.SIGTERM || sig == syscall.SIGHUP || sig == syscall.SIGKILL {
		signal.Reset(sig)
		syscall.Kill(os.Getpid(), sig)
		time.Sleep(time.Second) // another thread gets the signal
	}
	return 128 + int(status.Signal())
}
