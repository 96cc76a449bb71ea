// Package wallclock builds programs of this project with a wall clock that a test can set
// while they run. They use a changed time.Now, which adds an offset from a memory-mapped
// file. Timers and the monotonic clock are not affected, as on a machine whose clock is
// set. Everything else sees the changed time, for example TLS.
//
// Other methods do not work: a preloaded library does not reach static programs, and a
// Linux time namespace does not change the wall clock.
package wallclock

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// variable is the environment variable with the path of the offset file. Without it, a
// program uses hostFile, and without that file the real time.
const variable = "FLEET_TEST_WALLCLOCK"

// hostFile is the offset file on a host of the lab, where a service does not pass its environment on.
const hostFile = "/etc/fleet-test-wallclock"

// overlay is a file that is added to the standard library's package time.
const overlay = `package time

import (
	"syscall"
	"unsafe"
)

var wallOffset = mapWallOffset()

func mapWallOffset() *int64 {
	none := new(int64)
	name, ok := syscall.Getenv("` + variable + `")
	if !ok {
		name = "` + hostFile + `"
	}
	fd, err := syscall.Open(name, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil && !ok {
		return none
	}
	if err != nil {
		panic("cannot open the wall clock: " + err.Error())
	}
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic("cannot map the wall clock: " + err.Error())
	}
	syscall.Close(fd)
	return (*int64)(unsafe.Pointer(&b[0]))
}
`

// Build builds programs of this module in dir.
func Build(ctx context.Context, dir string, names ...string) error {
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return err
	}
	src := filepath.Join(strings.TrimSpace(string(out)), "src", "time")
	b, err := os.ReadFile(filepath.Join(src, "time.go"))
	if err != nil {
		return err
	}
	const before, after = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n", "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n\tsec += *wallOffset\n"
	patched := strings.Replace(string(b), before, after, 1)
	if patched == string(b) {
		return errors.New("cannot patch time.Now: its source code differs in this Go version")
	}
	patchedFile, added, list := filepath.Join(dir, "time.go.txt"), filepath.Join(dir, "wall.go.txt"), filepath.Join(dir, "overlay.json")
	replace, err := json.Marshal(map[string]map[string]string{"Replace": {
		filepath.Join(src, "time.go"):       patchedFile,
		filepath.Join(src, "wall_fleet.go"): added,
	}})
	if err != nil {
		return err
	}
	for file, content := range map[string]string{patchedFile: patched, added: overlay, list: string(replace)} {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			return err
		}
	}
	for _, name := range names {
		// Nearly all packages import time, and must be compiled again. That is faster without optimization.
		cmd := exec.CommandContext(ctx, "go", "build", "-gcflags", "all=-N -l -dwarf=false", "-overlay", list, "-o", filepath.Join(dir, name), "fleet.example/fleet/cmd/"+name)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot build %s: %w: %s", name, err, out)
		}
	}
	return nil
}

// Clock is the wall clock of one machine.
type Clock struct{ file string }

// New creates a clock in dir that shows the right time.
func New(dir string) (*Clock, error) {
	c := &Clock{file: filepath.Join(dir, "wallclock")}
	return c, c.Set(0)
}

// OnHost is like New, but for all programs from Build that start on the host with this root directory.
func OnHost(root string) (*Clock, error) {
	c := &Clock{file: root + hostFile}
	return c, c.Set(0)
}

// Set sets the clock ahead of the real time by d, in whole seconds. Running programs see
// the change at once.
func (c *Clock) Set(d time.Duration) error {
	f, err := os.OpenFile(c.file, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	var b [8]byte
	binary.NativeEndian.PutUint64(b[:], uint64(int64(d/time.Second)))
	_, err = f.WriteAt(b[:], 0) // one write, so that programs never see a partial value
	return errors.Join(err, f.Close())
}

// Env returns the environment entry that makes a program use this clock.
func (c *Clock) Env() string { return variable + "=" + c.file }
