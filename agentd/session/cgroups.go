package session

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/cgroup"
)

// Each command runs in a cgroup that has the session's ID as its name, below the cgroup of agentd's service. The
// session host stays outside, so that it can kill the cgroup and still record the end. It creates the cgroup and
// removes it. agentd removes those that were still in use then.

// trialCgroup is the name of the cgroup in which agentd tests whether commands can start in one.
const trialCgroup = "trial"

// cgroupOf returns the directory of a session's cgroup, or "" if sessions get none.
func (m *Manager) cgroupOf(id string) string {
	if parent := m.cgroupParent(); parent != "" {
		return filepath.Join(parent, id)
	}
	return ""
}

// NewHealthCheckJob returns the means to run one health check, in a cgroup of its own if sessions get one.
func (m *Manager) NewHealthCheckJob() shim.HealthCheckJob {
	return shim.HealthCheckJob{ShimPath: m.ShimPath, CgroupDir: m.cgroupOf("check-" + wire.NewSessionID())}
}

// cgroupParent returns the directory that holds the sessions' cgroups, or "" if sessions get none.
func (m *Manager) cgroupParent() string {
	m.cgroupsOnce.Do(func() {
		if !m.CgroupsDelegated {
			return
		}

		parent, err := cgroup.ServiceDir()
		if err == nil {
			err = m.testCgroupSupport(filepath.Join(parent, trialCgroup))
		}
		if err != nil {
			m.Log.Info("sessions get no cgroup of their own", "reason", err)
			return
		}

		m.cgroupParentDir = parent
	})

	return m.cgroupParentDir
}

// testCgroupSupport runs a session host without a session in a new cgroup. A successful start is not proof enough: some kernels
// kill the new process if cgroup.kill was ever written in the cgroup of its parent, as systemctl kill does.
func (m *Manager) testCgroupSupport(dir string) error {
	group, err := cgroup.CreateAndOpen(dir)
	if err != nil {
		return err
	}
	defer cgroup.RemoveIfEmpty(dir)
	defer group.Close()

	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, m.ShimPath)
	cmd.Env, cmd.SysProcAttr = []string{}, &syscall.SysProcAttr{}
	cgroup.SetStartCgroup(cmd.SysProcAttr, group)
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("cannot run a program in a new cgroup: %w", err)
	}

	return nil
}

// sweepCgroups removes the empty cgroups of ended sessions.
func (m *Manager) sweepCgroups() {
	parent := m.cgroupParent()
	if parent == "" {
		return
	}
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		if id := e.Name(); wire.IsSessionID(id) && !m.isStarting(id) && stateOf(m.dirOf(id)) == shim.StateGone {
			m.cleanUpOrphanedOrder(id)
			cgroup.RemoveIfEmpty(filepath.Join(parent, id))
		}
	}
}

// cleanUpOrphanedOrder cleans up after an order whose session host was killed. The kernel has killed only the command's
// process group then (see shim.Config.TiedToHost), and the script is still stored.
func (m *Manager) cleanUpOrphanedOrder(id string) {
	dir := m.dirOf(id)
	if m.isStarting(id) || stateOf(dir) != shim.StateGone || shim.HasMarker(dir, shim.ExitFile) {
		return
	}

	if r, err := m.load(id); err != nil || r.OrderID == "" {
		return
	}
	if group := m.cgroupOf(id); group != "" && !shim.HasMarker(dir, shim.ResultFile) {
		cgroup.Kill(group)
	}
	if shim.RemoveWorkFiles(dir) != nil { // the error has names that the command has chosen (R39)
		m.Log.Warn("cannot remove all files of an order", "session", id)
	}
}
