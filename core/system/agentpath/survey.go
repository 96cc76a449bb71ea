package agentpath

import (
	"path"
	"slices"
	"strings"
)

// A home directory can contain a data directory whose name does not match the host's OS machine ID. Either
// the host has a new ID, or the directory belongs to another host that shares the home.
//
// The invariant: a host uses at most one data directory in a home, and never takes over one whose agent runs
// on another host. SurveyScript collects the evidence, over SSH or on the machine, and Survey evaluates it.
//
// One case is ambiguous: the home is on a local disk, and its only installation is idle. A second host that
// mounts this disk then looks like the first host after a change of ID and name. In that case the agent is
// allowed to start (Survey.RunnableDataDir), but the installer does not adopt the directory without more evidence
// (Survey.DataDirOf).

// These files exist only in a user-scope data directory.
const (
	LastHostFile         = "host"   // records which host last ran the agent
	SharedHomeMarkerFile = "shared" // exists if another host has used this home directory
)

// Host identifies one of the hosts that share a home directory.
type Host struct {
	OSMachineIDDigest string // the result of OSMachineIDDigest
	Name              string
}

// FileContent formats h for storage in LastHostFile.
func (h Host) FileContent() []byte { return []byte(h.OSMachineIDDigest + " " + h.Name + "\n") }

// IsPerHostDir reports whether the path looks like a user-scope data directory, as computed by Resolve.
func IsPerHostDir(data string) bool {
	dir, id := path.Split(data)
	return path.Base(dir) == "fleet-agent" && dir != "/var/lib/fleet-agent/" &&
		(id == "local" || (len(id) == 16 && strings.Trim(id, "0123456789abcdef") == ""))
}

// SurveyScript lists installations without changing anything. $1 is the data directory that Resolve computes. The
// script examines every directory in its arguments. If $1 holds no installation, it also examines the siblings of $1.
// For each installation, it prints four NUL-terminated fields: the directory, the host's digest from LastHostFile, the
// host's name from LastHostFile, and a list of flags such as "locked". The flag "here" means that a process on this host
// holds the lock. It relies on /proc/locks, which lists only this host's processes.
const SurveyScript = `
if [ -e "$1/installation" ]; then found=yes; else set -- "${1%/*}"/* "$@"; found=; fi
for d; do
  [ -e "$d/installation" ] || continue
  id= name= seen=
  [ ! -r "$d/host" ] || read -r id name < "$d/host"
  if [ -z "$found" ] || [ "${name:-$(uname -n)}" != "$(uname -n)" ]; then
    [ ! -e "$d/shared" ] || seen=shared
    case $(stat -f -c %T "$d" 2>/dev/null) in nfs*|*afs|cifs|smb*|lustre|gpfs|ceph|gfs*|ocfs2|fhgfs|panfs) seen=network;; esac
    if [ -r "$d/lock" ] && [ -r /proc/locks ]; then
      flock -n -s 0 < "$d/lock" 2>/dev/null
      [ $? != 1 ] || seen="$seen locked"
      while read -r _ kind _ mode pid _; do
        if [ "$kind $mode" = "FLOCK WRITE" ] && grep -qsF -- "$d" "/proc/$pid/cmdline"; then seen="$seen here"; break; fi
      done < /proc/locks
    fi
  fi
  printf '%s\000' "$d" "$id" "$name" "$seen"
done`

// UnitDataDirShellFunc defines the shell function unit_data, which reads the systemd unit file $1 and prints the agent's
// data directory.
const UnitDataDirShellFunc = `
unit_data() {
  [ -r "$1" ] || return
  ! grep -q '^ConditionPathExists=!%h/.*/` + StopLatchFile + `$' "$1" || printf %s "${1%/.config/systemd/user/*}"
  sed -n 's/=!%h/=!/; s/%%/%/g; s|^ConditionPathExists=!\(.*\)/` + StopLatchFile + `$|\1|p' "$1"
}
`

// HomeSurveyScript is SurveyScript with the home directory as an additional first argument. It also finds an
// installation that was made with a different XDG_DATA_HOME, by checking the default location and the
// account's systemd units.
const HomeSurveyScript = UnitDataDirShellFunc + `
home=$1
shift
[ -e "$1/installation" ] || for d in "$home"/.local/share/fleet-agent/* "$home"/.config/systemd/user/fleet-agent*.service; do
  case $d in *.service) d=$(unit_data "$d");; esac
  [ ! -O "$d/installation" ] || [ "${d%/*}" -ef "${1%/*}" ] || set -- "$@" "$d"
done` + SurveyScript

// FoundInstallation is an installation found in a home directory. It may belong to this host or to another one.
type FoundInstallation struct {
	DataDir             string
	LastHost            Host // the host that last ran the agent; empty if the agent is too old to record it
	HasSharedHomeMarker bool // SharedHomeMarkerFile exists
	OnNetworkFS         bool // the directory is on a network file system
	RunsHere            bool // the agent runs on this host
	RunsElsewhere       bool // the agent runs on another host
}

// Survey lists the installations found in a home directory.
type Survey []FoundInstallation

// maxCandidates limits the number of installations in a Survey.
const maxCandidates = 10_000

// ParseSurvey reads the output of SurveyScript. It skips directories whose names fleet did not
// generate, such as a person's backup.
func ParseSurvey(out string) (s Survey) {
	listed := map[string]bool{}
	for f := strings.SplitN(out, "\x00", 4*maxCandidates+1); len(f) > 4; f = f[4:] {
		if !path.IsAbs(f[0]) || !IsPerHostDir(f[0]) || listed[f[0]] {
			continue
		}
		listed[f[0]] = true
		seen := func(word string) bool { return slices.Contains(strings.Fields(f[3]), word) }
		s = append(s, FoundInstallation{DataDir: f[0], LastHost: Host{f[1], f[2]}, HasSharedHomeMarker: seen("shared"), OnNetworkFS: seen("network"),
			RunsHere: seen("here"), RunsElsewhere: seen("locked") && !seen("here")})
	}
	return s
}

// DataDirOf returns the data directory of host h, or "" if h has none. The parameter "linked" holds the data
// directories recorded in the person's links to h. It tries its rules from the strongest to the
// weakest, and uses the first rule that matches exactly one installation.
func (s Survey) DataDirOf(h Host, linked ...string) string {
	named := h.Name != "" && !strings.HasPrefix(h.Name, "localhost")
	for _, fits := range []func(FoundInstallation) bool{
		func(c FoundInstallation) bool { return path.Base(c.DataDir) == h.OSMachineIDDigest },
		func(c FoundInstallation) bool { return c.LastHost.OSMachineIDDigest == h.OSMachineIDDigest },
		func(c FoundInstallation) bool { return named && c.LastHost.Name == h.Name && !c.RunsElsewhere },
		// The last two rules are unreliable if the home directory is shared: old agentd versions start on
		// every host that mounts it, and one SSH destination can lead to several such hosts.
		func(c FoundInstallation) bool {
			return c.RunsHere && s.hasOneUnsharedInstallation() && !c.OnNetworkFS
		},
		func(c FoundInstallation) bool {
			return slices.Contains(linked, c.DataDir) && s.hasOneUnsharedInstallation() && !c.RunsElsewhere
		},
	} {
		if fit := slices.DeleteFunc(slices.Clone(s), func(c FoundInstallation) bool { return !fits(c) }); len(fit) == 1 {
			return fit[0].DataDir
		}
	}

	return ""
}

// RunnableDataDir returns the data directory from which host h may run an agent, or "" if there is none.
func (s Survey) RunnableDataDir(h Host) string {
	if s.hasOneUnsharedInstallation() && !s[0].OnNetworkFS && !s[0].RunsElsewhere {
		return s[0].DataDir
	}
	return s.DataDirOf(h)
}

func (s Survey) hasOneUnsharedInstallation() bool { return len(s) == 1 && !s[0].HasSharedHomeMarker }

// OtherHostRunning returns the name of another host that is running the agent from `data`, or "". It is needed because DataDirOf
// cannot distinguish hosts with the same OS machine ID. If h itself ran the agent last, OtherHostRunning returns "" even if the
// directory is locked, because a file server can keep the lock after h has crashed.
func (s Survey) OtherHostRunning(h Host, data string) string {
	for _, c := range s {
		if c.DataDir == data && c.RunsElsewhere && c.LastHost.Name != h.Name {
			return c.LastHost.Name
		}
	}
	return ""
}

// HasDataDir reports whether the given directory holds an installation.
func (s Survey) HasDataDir(data string) bool {
	return slices.ContainsFunc(s, func(c FoundInstallation) bool { return c.DataDir == data })
}
