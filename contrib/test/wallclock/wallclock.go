// Package wallclock builds programs of this project with a wall clock that a test can set
// while they run. They use a changed time.Now, which adds an offset from a memory-mapped
// file. Timers and the monotonic clock are not affected, as on a machine whose clock is
// set. Everything else sees the changed time, for example TLS.
//
// Other methods do not work: a preloaded library does not reach static programs, and a
// Linux time namespace does not change the wall clock.
package wallclock

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"time"
)

// variable is the environment variable with the path of the offset file. Without it, a
// program uses hostFile, and without that file the real time.
const variable = "FLEET_TEST_WALLCLOCK"

// hostFile is the offset file on a host of the lab, where a service does not pass its environment on.
const hostFile = "/etc/fleet-test-wallclock"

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
