//go:build integration

package rotations

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/gatetoken"
	"fleet.example/fleet/planed/restore"
)

// steps lists the likelier steps twice.
var steps = []func(*world){
	(*world).cronCredentials, (*world).cronCredentials, (*world).cronGate, (*world).cronGate,
	(*world).rotateCredential, (*world).rotateCredential, (*world).interruptGate, (*world).replaceGate, (*world).stageGate, (*world).rotateSigned,
	(*world).revertGateFile, (*world).revertGateFile, (*world).clone, (*world).snapshot, (*world).switchPower,
	(*world).restart, (*world).backUp, (*world).restore, (*world).restore, (*world).passMonth,
}

func (w *world) cron(line string) result {
	r := w.record("cron", w.execute(w.job, line))
	if warned := strings.Contains(r.stderr, "FLEET_CA_PIN"); warned != (w.job["FLEET_CA_PIN"] != w.settings().CAPin) {
		w.failf("the job's warning about its root is wrong")
	}
	w.updateCrontab()
	return r
}

func (w *world) cronCredentials() {
	r := w.cron("rotate --all --older-than " + pick(w, []string{"30d", "1s"}) + " --quiet")
	for _, m := range w.machines {
		mailed := r.exit != 0 && strings.Contains(r.stderr, m.id)
		if m.clone != nil && !mailed {
			w.failf("cron sends no mail about the clone of %s", m.name)
		}
	}
}

func (w *world) cronGate() {
	w.finishDrill()
	// The plane takes a machine that it rejects for an unknown caller, and waits for it. Cron then sends mail.
	rejected := slices.ContainsFunc(w.machines, func(m *machine) bool { return m.host.isOn() && !m.host.checksIn() })
	r := w.cron("rotate gate --leave-absent --quiet --timeout 90s")
	mailed := rejected && strings.Contains(r.stderr, "unknown callers")
	if r.exit != 0 && !mailed && !w.gateStatus().RollingBack {
		w.failf("the cron line failed")
	}
}

func (w *world) gateStatus() wire.MaterialRotation {
	status, err := w.client().MaterialRotation(w.network.context(), wire.MaterialGate)
	w.check(err)
	return status
}

func (w *world) finishDrill() {
	if status := w.gateStatus(); status.Drill && status.State == wire.RotationRunning {
		w.run("rotate gate --resume --leave-absent --timeout 90s")
	}
}

// healthy returns a random machine that checks in and has no clone, or nil.
func (w *world) healthy() *machine {
	all := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !m.host.isOn() || !m.host.checksIn() || m.clone != nil })
	if len(all) == 0 {
		return nil
	}
	return pick(w, all)
}

func (w *world) rotateCredential() {
	if m := w.healthy(); m != nil {
		w.must("rotate %s --wait --timeout 1m %s", m.name, pick(w, []string{"", "--kind mtls", "--kind mtls", "--kind bearer"}))
	}
}

// interruptGate leaves a rotation running, or rolls it back.
func (w *world) interruptGate() {
	if w.oneIn(3) {
		w.run("drill rotate --timeout 20s --quiet")
		return
	}

	w.run("rotate gate --timeout %ds --quiet", 1+w.dice.IntN(8))
	w.noteGateTokens()
	w.checkStragglers()

	switch w.dice.IntN(4) {
	case 0:
		w.run("rotate gate --abort --timeout 20s --quiet")
	case 1:
		w.backUp()
	case 2:
		w.revertGateFile()
	}
}

// checkStragglers verifies that the status does not blame a machine that has switched. A copy may still use the old token.
func (w *world) checkStragglers() {
	status := w.gateStatus()
	for _, m := range w.machines {
		blamed := slices.ContainsFunc(status.Stragglers, func(s wire.RotationStraggler) bool { return s.Machine == m.id && s.Version == status.TargetVersion })
		if blamed && m.clone == nil && m.host.isOn() && m.host.checksIn() {
			w.run("rotate gate --status")
			w.failf("%s has switched, but is listed as a straggler", m.name)
		}
	}
}

// replaceGate follows the guide's steps for a leaked token.
func (w *world) replaceGate() {
	status := w.gateStatus()
	version := max(status.Version, status.ToVersion) + 1
	w.tellf("the gate token is replaced with version %d", version)
	file := w.fresh("gate")
	w.check(gatetoken.CreateFile(file, version))
	w.check(os.Rename(file, w.plane.gateFile))
	w.reloadPlane()
	if now := w.gateStatus(); now.Version != version && !w.overview().has("gate_reverted") {
		w.failf("the plane silently keeps version %d", now.Version)
	}
}

// stageGate deploys a token from a secret manager in three stages. The tool may write the first file back on the way.
func (w *world) stageGate() {
	status := w.gateStatus()
	if status.State == wire.RotationRunning {
		return
	}

	version := max(status.Version, status.ToVersion) + 1
	for _, g := range w.secrets.gates {
		version = max(version, g.Version+1)
	}

	file := w.fresh("gate")
	w.check(gatetoken.CreateFile(file, version))
	old, next := w.read(w.plane.gateFile), w.read(file)

	deploy := func(stage string, primary, secondary []byte) {
		w.tellf("version %d of the gate token is deployed: %s", version, stage)
		w.write(w.plane.gateFile, primary)
		w.write(w.plane.gateFile+".secondary", secondary)
		w.reloadPlane()
		wait(3 * interval)
	}

	deploy("stage 1", old, next)
	if kept, _ := os.ReadFile(w.plane.gateFile + ".secondary"); !bytes.Equal(kept, next) { // a drill has used up the version
		if !w.overview().has("gate_reverted") {
			w.failf("the plane silently discards version %d", version)
		}
		return
	}

	deploy("stage 2", next, old)
	if w.oneIn(2) {
		deploy("the files from before stage 1", old, nil)
		if w.gateStatus().Version != version || !w.overview().has("gate_reverted") {
			w.failf("the plane drops the new token, or does not report the reverted file")
		}
	}

	deploy("stage 3", next, nil)
	if now := w.gateStatus(); now.Version != version {
		w.failf("the plane keeps version %d", now.Version)
	}
}

func (w *world) revertGateFile() {
	old := pick(w, w.secrets.gates)
	w.tellf("version %d of the gate token file is written back", old.Version)
	w.write(w.plane.gateFile, []byte(old.FileContent()))
	if w.oneIn(2) {
		w.check(removeIfPresent(w.plane.gateFile + ".secondary"))
	}

	switch w.dice.IntN(4) {
	case 0:
		w.reloadPlane()
	case 1:
		w.restart()
	case 2:
		w.cronGate()
	default:
		wait(15 * time.Second)
		if old.retired && !w.overview().has("gate_reverted", "rotation_undone") && w.gateStatus().Version != old.Version {
			w.failf("the overview does not report the reverted file")
		}
	}
}

// leaveFlags excludes the machines that do not check in.
func (w *world) leaveFlags() (flags string) {
	for _, m := range w.machines {
		if !m.host.isOn() || !m.host.checksIn() {
			flags += " --leave " + m.id
		}
	}
	if flags != "" {
		flags += " --leave " + wire.PathCheckIn
	}
	return flags + " --timeout 2m"
}

func (w *world) newRoot() (pin string) {
	root, err := datadir.CreateNextRoot(w.plane.dir, w.fresh("root.key"), time.Now())
	w.check(err)
	w.reloadPlane()
	return ca.Pin(root)
}

// rotateSigned rotates the URL, the root, or both at the same time.
func (w *world) rotateSigned() {
	var lines []string
	which := w.dice.IntN(3)
	if which != 0 {
		w.secrets.retire(w.settings().CAPin)
		lines = append(lines, "rotate ca --quiet --to "+w.newRoot()+w.leaveFlags())
	}

	if which != 1 {
		w.secrets.retire(w.settings().URL)
		w.secrets.url = fmt.Sprintf("https://%s.invalid", filepath.Base(w.fresh("fleet")))
		lines = append(lines, "rotate url --quiet --to "+w.secrets.url+w.leaveFlags())
	}

	w.dice.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	results := make([]result, len(lines))
	var running sync.WaitGroup
	for i, line := range lines {
		running.Go(func() { results[i] = w.execute(w.owner, line) })
		wait(2 * time.Second)
	}

	running.Wait()
	for _, r := range results {
		if w.record("owner", r).exit != 0 {
			w.failf("the rotation failed")
		}
	}

	if trusted := w.workstation().RootsPEM(); strings.TrimSpace(trusted) != strings.TrimSpace(w.rootPEM()) {
		w.failf("the workstation does not trust exactly the plane's root")
	}

	if onlyRoot := which == 1; onlyRoot {
		w.checkOldRootIsListed()
	} else {
		w.updateCrontab()
	}
}

func (w *world) checkOldRootIsListed() {
	var status wire.MaterialRotation
	w.ask("rotate ca --status", &status)
	if !slices.Equal(status.OldRootTokens, []string{"rotator"}) {
		w.failf("the tokens with the old root are %v", status.OldRootTokens)
	}
}

func (w *world) clone() {
	m := w.healthy()
	if m == nil || w.row(m).Requests.Rotate != nil {
		return
	}

	w.tellf("%s is cloned", m.name)
	m.clone = &host{dir: w.copyDir(m.host.dir)}
	w.boot(m.clone)
	wait(8 * interval)
	if !w.row(m).CloneSuspected {
		w.failf("the plane suspects no clone")
	}

	if w.oneIn(2) {
		w.tellf("the original is switched off")
		m.host.shutDown()
	}

	if w.oneIn(2) {
		w.cronCredentials()
	}
}

// snapshot takes a snapshot of a machine, or rolls the machine back to it.
func (w *world) snapshot() {
	m := w.healthy()
	if m == nil {
		return
	}

	generation := w.row(m).Credential.Generation
	if m.snapshot == "" || generation > m.snapshotAt+2 {
		w.tellf("a snapshot of %s is taken", m.name)
		m.snapshot, m.snapshotAt = w.copyDir(m.host.dir), generation
		if w.oneIn(2) {
			return
		}
		w.must("rotate %s --wait --timeout 1m %s", m.name, pick(w, []string{"", "--kind mtls"}))
		if w.row(m).Credential.Generation > m.snapshotAt+2 {
			return
		}
	}

	w.tellf("%s is rolled back to its snapshot", m.name)
	m.host.shutDown()
	m.newerDisk = m.host.dir
	m.host, m.snapshot = &host{dir: m.snapshot}, ""
	w.boot(m.host)
}

func (w *world) switchPower() {
	m := pick(w, w.machines)
	if m.host.isOn() {
		w.tellf("%s is switched off", m.name)
		m.host.shutDown()
		return
	}
	w.tellf("%s is switched on", m.name)
	w.boot(m.host)
}

func (w *world) restart() {
	w.tellf("the plane restarts")
	w.stopPlane()
	w.startPlane()
}

// passMonth stops all processes, whose timers would take most of the test's time.
func (w *world) passMonth() {
	w.tellf("a month passes")
	var on []*host
	for _, m := range w.machines {
		for _, h := range []*host{m.host, m.clone} {
			if h.isOn() {
				on = append(on, h)
				h.shutDown()
			}
		}
	}

	w.stopPlane()
	time.Sleep(31 * 24 * time.Hour)
	w.startPlane()
	for _, h := range on {
		w.boot(h)
	}

	w.logIn()
	w.checkInvariants()
	w.backUp()
}

// restore restores the latest backup, on the same host or with the backup's files.
func (w *world) restore() {
	if w.rollsBack {
		w.rollBack()
		return
	}

	p := &w.plane
	var log bytes.Buffer
	w.check(p.server.ExportAudit(w.t.Context(), &log))
	options := restore.Options{BackupFile: p.backup.store, AuditFile: w.fresh("audit"), Now: time.Now}
	w.write(options.AuditFile, log.Bytes())
	w.stopPlane()
	if w.oneIn(2) {
		w.tellf("the backup is restored on a new host")
		p.dir = w.copyDir(p.backup.dir)
		p.gateFile = filepath.Join(w.copyDir(p.backup.gateDir), "gate")
		w.check(removeIfPresent(filepath.Join(p.dir, datadir.FileGatePool)))
	} else {
		w.tellf("the backup is restored on the same host")
	}

	w.check(datadir.SetDSNFilePath(p.dir, "")) // the database is lost
	w.check(removeIfPresent(filepath.Join(p.dir, datadir.FileStore)))
	options.Dir = p.dir
	report, err := restore.Run(w.t.Context(), options)
	w.check(err)
	w.chooseStore()
	w.startPlane()
	w.afterReplay(report)
}

// rollBack returns the whole host, or only the store, to the time of the backup. Nobody tells the plane.
func (w *world) rollBack() {
	p := &w.plane
	w.must("token add %s --scope read --expires 1d --out %s", filepath.Base(w.fresh("lost")), w.fresh("token")) // at least one change is lost
	var log bytes.Buffer
	w.check(p.server.ExportAudit(w.t.Context(), &log))
	w.stopPlane()
	if w.oneIn(2) {
		w.tellf("the plane's host is rolled back to a snapshot")
		p.dir = w.copyDir(p.backup.dir)
		p.gateFile = filepath.Join(w.copyDir(p.backup.gateDir), "gate")
	} else {
		w.tellf("the store is rolled back")
	}
	w.check(datadir.SetDSNFilePath(p.dir, ""))
	w.write(filepath.Join(p.dir, datadir.FileStore), p.backup.snapshot)
	w.chooseStore()
	w.startPlane()

	w.run("ls") // it fails if the session, the URL or the root is newer than the snapshot
	w.logIn()
	if !w.overview().has(wire.OrderWaitsRollback) {
		w.failf("the overview does not report the rollback")
	}
	w.checkInvariants()
	w.tellf("the owner runs planed recover-rollback")
	report, err := p.server.RecoverRollback(w.t.Context(), restore.RecoverySource{AuditLog: &log, AuditLogName: "log"})
	w.check(err)
	w.afterReplay(report)
}

func (w *world) afterReplay(report *restore.Report) {
	w.tellf("undone: %+v\n# lost: %+v", report.Replayed.UndoneRotations, report.Replayed.LostMachines)
	w.logIn()
	w.updateCrontab()
	for _, m := range w.machines {
		m.snapshot = "" // the restored plane may never have seen its credential
		m.lost = m.lost || slices.ContainsFunc(report.Replayed.LostMachines, func(l restore.LostMachine) bool { return l.Machine == m.id })
	}

	w.checkSecrets(w.overview()) // before the plane has repeated the rotations
	w.checkInvariants()
	if w.overview().has("rotation_undone") {
		w.repair() // further rotations of a lost URL or root are outside the model
	}
	w.backUp()
}
