package session

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/fapolicyd"
)

// shimBaseline remembers the original digest of the agentd-shim executable, to detect later changes to the file.
type shimBaseline struct {
	mu     sync.Mutex
	hasSum bool
	sum    [sha256.Size]byte
	size   int64
	mtime  time.Time
}

// failureExpiry is how long a failed start marks the machine as unusable. After that, agentd reports the
// machine as usable again, because the cause, such as a lack of memory, may be gone. Without the expiry, the
// blocker would never clear, because a blocked machine gets no new work.
const failureExpiry = 2 * time.Minute

// UnusableBlocker returns the blocker session_unusable if this machine cannot start a session, and
// nil otherwise. It reads the disk.
func (m *Manager) UnusableBlocker() *wire.Blocker {
	f := &wire.Blocker{
		Code:     wire.CodeSessionUnusable,
		Severity: wire.SeverityBlock,
		Remedy:   "install the agent again with fleet update MACHINE; without SSH, create a bundle with fleet artifact bundle, and run it on the machine",
	}

	if err := m.checkShimIntact(); err != nil {
		f.Detail = err.Error()
		return f
	}

	if e := m.lastStartFailure.Load(); e != nil && time.Since(e.at) < failureExpiry {
		f.Detail = e.err.Error()
		f.Remedy = "check the agent's log and the account's process limit"
		if MayBeTaskLimit(e.err) {
			f.Remedy = shim.TaskLimitHint
		}
		if fapolicyd.IsRunning() && fapolicyd.MayHaveCaused(f.Detail) {
			f.Remedy = fapolicyd.AllowDirHint(filepath.Dir(m.SessionsDir))
		}
		return f
	}

	return nil
}

func (m *Manager) checkShimIntact() error {
	c := &m.shimBaseline
	c.mu.Lock()
	defer c.mu.Unlock()

	st, err := os.Stat(m.ShimPath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("agentd-shim is missing")
	case err != nil:
		return fmt.Errorf("cannot read agentd-shim: %w", err)
	case !st.Mode().IsRegular():
		return errors.New("agentd-shim is not a regular file")
	case unix.Access(m.ShimPath, unix.X_OK) != nil:
		return errors.New("agentd-shim is not executable")
	}

	if c.hasSum && st.Size() == c.size && st.ModTime().Equal(c.mtime) {
		return nil
	}

	file, err := os.Open(m.ShimPath)
	if err != nil {
		return fmt.Errorf("cannot read agentd-shim: %w", err)
	}
	defer file.Close()

	h := sha256.New()
	if _, err := io.Copy(h, file); err != nil {
		return fmt.Errorf("cannot read agentd-shim: %w", err)
	}

	sum := [sha256.Size]byte(h.Sum(nil))
	if c.hasSum && sum != c.sum {
		return errors.New("agentd-shim was altered")
	}

	c.hasSum, c.sum, c.size, c.mtime = true, sum, st.Size(), st.ModTime()
	return nil
}
