package agent

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/agentd/statebackup"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

// backedUpFiles lists the files that have a copy. The gate token needs none, because the machine can fetch it again. The journal
// of orders and the lists of signers never come back from one, because that could repeat an order or a removed key. The
// records of removed keys, of a team's last list and of releases do, because they only forbid. The latches need none, because
// only their presence counts, and removing one is how a person ends it.
var backedUpFiles = []statebackup.File{
	{Name: credential.CurrentFile, IsValid: credential.IsCredentialFile, WitnessFiles: []string{credential.PreviousFile, credential.ReplacedFile}},
	{Name: credential.PlaneFile, IsValid: credential.IsPlaneFile, WitnessFiles: []string{credential.PreviousPlaneFile, credential.ReplacedFile}},
	{Name: certificate.CurrentFile, IsValid: certificate.IsKeyFile, WitnessFiles: []string{certificate.PreviousFile, credential.ReplacedFile}},
	{Name: agentpath.InstallationFile, IsValid: isInstallationID, WitnessFiles: []string{credential.ReplacedFile}},
	{Name: agentpath.SigningKeyFile, IsValid: isSigningKeySeed},
	{Name: proxy.SettingFile, IsValid: json.Valid},
	{Name: agentpath.ServiceFile, IsValid: json.Valid},
	{Name: agentpath.LoginEnvFile, IsValid: json.Valid},
	{Name: agentpath.RemovedSignersFile, IsValid: json.Valid},
	{Name: agentpath.TeamListNumberFile, IsValid: json.Valid},
	{Name: agentpath.ReleasesFile, IsValid: json.Valid},
	{Name: agentpath.LastHostFile, IsValid: isValidHostFile},
	{Name: agentpath.ListenAddressFile, IsValid: isNotEmpty, MayBeRemoved: true},
	{Name: agentpath.SkippedVersionFile, IsValid: isNotEmpty, MayBeRemoved: true},
	{Name: enroll.ArtifactSignersFile, IsValid: isSignerList, ReportOnly: true},
	{Name: agentpath.SignersFile, IsValid: isSignerList, ReportOnly: true},
	{Name: agentpath.OrderSignersFile, IsValid: isSignerList, ReportOnly: true},
	{Name: agentpath.LimitedSignersFile, IsValid: isSignerList, ReportOnly: true},
}

func isInstallationID(content []byte) bool {
	id, err := hex.DecodeString(strings.TrimSpace(string(content)))
	return err == nil && len(id) == 16
}

func isNotEmpty(content []byte) bool { return len(content) > 0 }

func isValidHostFile(content []byte) bool {
	return bytes.Contains(content, []byte(" ")) && bytes.HasSuffix(content, []byte("\n"))
}

// backedUpServiceScripts lists the scripts in the data directory through which a service manager starts the agent, and those of
// which only a copy is left. Only a running agent can repair them. An installer stops the agent before it removes a
// script, and records the new service before it starts the agent again.
func backedUpServiceScripts(data string) (scripts []statebackup.File) {
	entries, _ := os.ReadDir(filepath.Join(data, agentpath.ServiceDir)) // most service managers have no such directory
	for _, entry := range entries {
		name := filepath.Join(agentpath.ServiceDir, strings.TrimSuffix(entry.Name(), statebackup.Suffix))
		isScript := filepath.Ext(name) == ".sh" || filepath.Ext(name) == ".run"
		if isScript && !slices.ContainsFunc(scripts, func(f statebackup.File) bool { return f.Name == name }) {
			scripts = append(scripts, statebackup.File{Name: name, IsValid: isNotEmpty, WitnessFiles: []string{agentpath.ServiceFile}})
		}
	}
	return scripts
}

func isSignerList(content []byte) bool {
	_, _, err := signerfile.Parse(content)
	return err == nil
}

// RepairDataFiles repairs the damaged files in the data directory from their copies, and updates the other copies.
func RepairDataFiles(data string) (statebackup.Result, error) {
	return statebackup.RepairAndRefresh(data, slices.Concat(backedUpFiles, backedUpServiceScripts(data)), credential.Dir(data).Lock)
}

// repairWarningLifetime is how long the plane shows that a file was repaired, unless agentd restarts.
const repairWarningLifetime = 24 * time.Hour

// repairState remembers what RepairDataFiles has found during this run.
type repairState struct {
	mu            sync.Mutex
	repairedFiles []string
	repairedAt    time.Time
	lastLoggedErr string // the last error that was logged

	dataDirModTime atomic.Int64 // the data directory's time of change when repairFilesIfChanged last looked
}

// repairFiles calls RepairDataFiles, and makes the running agent use the files that it has repaired.
func (a *Agent) repairFiles() (damaged []string) {
	result, err := RepairDataFiles(a.Dirs.Data)
	a.recordRepairs(result.Repaired, err)
	if a.credentials.TakeRestoredFromMemory() { // from the copy in memory, if a check-in has noticed the damage first
		a.recordRepairs([]string{credential.CurrentFile}, nil)
	}

	if len(result.Repaired) > 0 {
		a.loadProxy()
		a.credentials.Reload()
		a.certs.Reload()
		if l := a.checkInLoop.Load(); l != nil {
			l.NotifyReloaded()
		}
	}

	return result.DamagedNotRepaired
}

// repairFilesIfChanged calls repairFiles if a file was replaced or looks damaged. It costs an idle agent one system call.
func (a *Agent) repairFilesIfChanged() {
	dir, err := os.Stat(a.Dirs.Data)
	if err != nil {
		return
	}
	changed := dir.ModTime().UnixNano()
	before := a.fileRepairs.dataDirModTime.Swap(changed)
	if changed != before || len(a.credentials.Status().DamagedFiles) > 0 {
		a.repairFiles()
	}
}

func (a *Agent) recordRepairs(repaired []string, err error) {
	r := &a.fileRepairs
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && err.Error() != r.lastLoggedErr {
		r.lastLoggedErr = err.Error()
		a.Log.Warn("cannot keep the copies of the agent's files", "error", err)
	}

	for _, name := range repaired {
		a.Log.Warn("repaired a damaged file", "file", name)
		r.repairedAt = time.Now()
		if !slices.Contains(r.repairedFiles, name) {
			r.repairedFiles = append(r.repairedFiles, name)
		}
	}
}

// damagedSignersRemedy says how to replace the lists of signers that are unreadable, and those that are named as damaged. An order
// can do it only while the list of full signers is intact.
func (a *Agent) damagedSignersRemedy(damaged []string) string {
	const install = "run fleet install HOST --signers FILE"
	lost := slices.Concat(damaged, signers.UnreadableFiles(a.Dirs.Data))
	slices.Sort(lost)
	if len(lost) == 0 || slices.Contains(lost, agentpath.SignersFile) {
		return install + "; without SSH, run agentd enroll --signers FILE on the machine"
	}

	remove := []string{"rm", "-f"}
	for _, name := range slices.Compact(lost) {
		remove = append(remove, name, name+statebackup.Suffix)
	}

	return install + "; without SSH, delete the signer list and then add its keys again: fleet run MACHINE --repair --dir " +
		printable.ShellCommand(a.Dirs.Data) + " -- " + printable.ShellCommand(remove...)
}

// repairAndReportDamage repairs what it can, and returns the blockers for damaged files.
func (a *Agent) repairAndReportDamage() (out []wire.Blocker) {
	damaged := a.repairFiles()
	a.repairJournalIfChanged()
	if i := slices.Index(damaged, enroll.ArtifactSignersFile); i >= 0 {
		damaged = slices.Delete(damaged, i, i+1)
		out = append(out, wire.Blocker{Code: "artifact_signers_damaged", Severity: wire.SeverityWarn,
			Detail: "the artifact-signers file is damaged or missing, so the machine may reject updates from a bundle",
			Remedy: "run fleet install HOST; without SSH, create a bundle with fleet artifact bundle, and run it on the machine"})
	}

	if len(damaged) > 0 {
		out = append(out, wire.Blocker{Code: "signers_damaged", Severity: wire.SeverityBlock,
			Detail: "a signer list is damaged or missing, so the machine may reject keys that it should accept: " + strings.Join(damaged, ", "),
			Remedy: a.damagedSignersRemedy(damaged)})
	}

	id, err := os.ReadFile(filepath.Join(a.Dirs.Data, agentpath.InstallationFile))
	if err == nil && !isInstallationID(id) {
		out = append(out, wire.Blocker{Code: "installation_damaged", Severity: wire.SeverityBlock,
			Detail: "the file named installation is damaged and has no usable copy, so the machine rejects all orders",
			Remedy: "restore the file from a backup; or delete the machine, remove the file, and install the machine again"})
	}

	r := &a.fileRepairs
	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.repairedFiles) > 0 && time.Since(r.repairedAt) < repairWarningLifetime {
		out = append(out, wire.Blocker{Code: "file_repaired", Severity: wire.SeverityWarn,
			Detail: "agentd repaired damaged files: " + strings.Join(r.repairedFiles, ", "),
			Remedy: "check the machine's disk; this warning clears after a day, or when agentd restarts"})
	}

	return out
}
