package hostshell

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"fleet.example/fleet/core/fault"
)

// Facts describe a host and the account on it. One read-only script collects them.
type Facts struct {
	KernelName   string // the output of uname -s
	UnameMachine string // the output of uname -m
	GOOS         string // "" if fleet does not support the system
	GOARCH       string

	OSRelease         map[string]string
	InitProcess       string // the name of process 1
	HostName          string
	UID               int
	User              string
	Home              string // absolute; from the account database, or else $HOME
	Shell             string
	EffectiveDataHome string // $XDG_DATA_HOME, or else HOME/.local/share
	// XDGDataHome is $XDG_DATA_HOME exactly as it is set, or "".
	XDGDataHome         string
	XDGRuntimeDir       string // $XDG_RUNTIME_DIR, or ""
	HasRunUserDir       bool   // /run/user/UID exists and belongs to the account
	OSMachineID         string // see agentpath.Facts; "" if unknown
	HasPasswordlessSudo bool   // sudo works without a password; only set with CheckPasswordlessSudo
	InstalledTools      map[string]bool
	GitVersion          string
	HomeMissing         bool // the home directory does not exist
	// ExistingBaseDir is EffectiveDataHome/fleet-agent or, if that is missing, its nearest existing ancestor. The next five
	// fields describe ExistingBaseDir and its file system.
	ExistingBaseDir  string
	BaseOwnedByOther bool  // ExistingBaseDir belongs to another account
	BaseNoExec       bool  // ExistingBaseDir is on a file system mounted noexec
	BaseUnwritable   bool  // the account cannot write to ExistingBaseDir
	FreeKiB          int64 // -1 if unknown
	FreeInodes       int64 // free inodes; -1 if unknown

	// ClockOffset is the host's clock minus the local clock. It is accurate to within RoundTrip.
	ClockOffset time.Duration
	RoundTrip   time.Duration
}

// factsScript prints one key=value per line and changes nothing on the host. It prefers shell builtins,
// because starting a process takes ten milliseconds on a small host. Slow checks run only if the arguments
// name them.
const factsScript = `
LC_ALL=C; export LC_ALL
say() { printf '%s=%s\n' "$1" "$2"; }
has() { command -v "$1" >/dev/null 2>&1; }
say now "$(date +%s)"
m=$(uname -s -n -m)
say names "$m"
case $m in *' aarch64') say elfclass "$(od -An -tu1 -j4 -N1 /bin/sh 2>/dev/null)";; esac
id=$(id)
say id "$id"
u=${id#uid=}; u=${u%%[!0-9]*}
h=
if has getent; then
  IFS=: read -r _ _ _ _ _ h _ <<EOF
$(getent passwd "$u" 2>/dev/null)
EOF
fi
[ -n "$h" ] || h=$HOME
say home "$h"
say shell "$SHELL"
say datahome "$XDG_DATA_HOME"
say runtime "$XDG_RUNTIME_DIR"
[ -d "/run/user/$u" ] && [ -O "/run/user/$u" ] && say runuser yes
m=
for f in /etc/machine-id /var/lib/dbus/machine-id; do [ -n "$m" ] || [ ! -r $f ] || read -r m < $f; done
if [ -n "$m" ]; then say machineid "$m"
elif has ioreg; then say machineid "$(ioreg -rd1 -c IOPlatformExpertDevice 2>/dev/null | sed -n 's/.*IOPlatformUUID" = "\(.*\)"/\1/p')"
fi
if [ -r /proc/1/comm ]; then read -r m < /proc/1/comm
elif [ -d /run/systemd/system ]; then m=systemd # hidepid hides process 1; see sd_booted(3)
else m=$(ps -o comm= -p 1 2>/dev/null)
fi
say init "${m:-unknown}"
if [ -r /etc/os-release ]; then
  while IFS= read -r m; do
    case $m in ID=*|VERSION_ID=*|PRETTY_NAME=*|ID_LIKE=*) printf 'os.%s\n' "$m";; esac
  done < /etc/os-release
fi
for t in tar gzip sha256sum shasum openssl crontab git sudo systemctl setsid; do has $t && say tool.$t yes; done
[ -d "$h" ] || say nohome yes
case $XDG_DATA_HOME in /*) d=$XDG_DATA_HOME;; *) d=$h/.local/share;; esac
d=$d/fleet-agent root=
for ask in "$@"; do case $ask in /*) d=$ask root=yes;; esac; done
while [ ! -d "$d" ] && [ -n "$d" ]; do d=${d%/*}; done
d=${d:-/}
say base "$d"
df=$(df -Pk "$d" 2>/dev/null)
m=${df##*% }
say df "$df"
df=$(df -Pi "$d" 2>/dev/null)
say inodes "$df"
[ -n "$root" ] || [ -w "$d" ] || say readonly yes
[ -O "$d" ] || say foreign yes
if [ -r /proc/mounts ]; then
  o= e=
  while :; do
    case $m in *' '*) e=$e${m%%' '*}'\040' m=${m#*' '};; *) break;; esac
  done
  m=$e$m
  while read -r _ at _ with _; do [ "$at" = "$m" ] && o=$with; done < /proc/mounts
  case ,$o, in *,noexec,*) say noexec yes;; esac
  case ,$o, in *,ro,*) say readonly yes;; esac
fi
for ask in "$@"; do
  case $ask in
  git) say git "$(git --version 2>/dev/null)";;
  sudo) sudo -n true >/dev/null 2>&1 && say sudo yes;;
  esac
done
true
`

// ExtraFact names an optional check for Conn.CollectFacts to run.
type ExtraFact string

const (
	CheckPasswordlessSudo ExtraFact = "sudo" // checks whether sudo works without a password; the host logs the attempt
	CheckGitVersion       ExtraFact = "git"  // asks for the version of git
)

// BaseDirForRoot makes Conn.CollectFacts examine the absolute path dir instead of the account's data directory. The root account
// will write to dir, so Facts.BaseUnwritable then reflects only the mount options, not the permissions.
func BaseDirForRoot(dir string) ExtraFact { return ExtraFact(dir) }

// CollectFacts reads the facts of a host with one script. "asks" adds the facts that take longer.
func CollectFacts(ctx context.Context, host Runner, asks []ExtraFact) (*Facts, error) {
	var args []string
	for _, a := range asks {
		args = append(args, string(a))
	}

	before := time.Now()
	r, err := host.RunReadOnly(ctx, Script{Body: factsScript, Args: args, Timeout: 30 * time.Second})
	if err != nil {
		return nil, err
	}
	if r.ExitCode != 0 { // do not use partial output: an installed tool could be reported as missing
		return nil, fault.New(fault.Failure, "platform", "cannot identify the host: %w", r.Err())
	}

	return parseFacts(string(r.Stdout), before, time.Now())
}

func parseFacts(out string, before, after time.Time) (*Facts, error) {
	f := &Facts{OSRelease: map[string]string{}, InstalledTools: map[string]bool{}, RoundTrip: after.Sub(before), UID: -1, FreeKiB: -1, FreeInodes: -1}
	last := ""
	userland32 := false
	for line := range strings.Lines(out) {
		k, v, ok := strings.Cut(strings.TrimSpace(line), "=")
		switch {
		case last == "df" && f.FreeKiB < 0:
			f.FreeKiB = parseDfAvailable(line)
		case last == "inodes" && f.FreeInodes < 0:
			f.FreeInodes = parseFreeInodes(line)
		}

		if !ok {
			continue
		}

		last = k
		switch k {
		case "now":
			if s, err := strconv.ParseInt(v, 10, 64); err == nil {
				mid := before.Add(after.Sub(before) / 2)
				// The host's time is truncated to whole seconds, so add half a second to compensate.
				f.ClockOffset = time.Unix(s, 5e8).Sub(mid)
			}
		case "names":
			// The host's name is in the middle, and can contain spaces or be empty.
			first, last := strings.Index(v, " "), strings.LastIndex(v, " ")
			if first < last && isHardwareName(v[last+1:]) {
				f.KernelName = v[:first]
				f.HostName = v[first+1 : last]
				f.UnameMachine = v[last+1:]
			}
		case "elfclass":
			userland32 = strings.TrimSpace(v) == "1" // ELFCLASS32
		case "id":
			f.UID, f.User = parseIDOutput(v)
		case "home":
			f.Home = v
		case "shell":
			f.Shell = v
		case "datahome":
			f.EffectiveDataHome, f.XDGDataHome = v, v
		case "runtime":
			f.XDGRuntimeDir = v
		case "runuser":
			f.HasRunUserDir = true
		case "machineid":
			f.OSMachineID = strings.TrimSpace(v)
		case "init":
			f.InitProcess = path.Base(v)
		case "git":
			f.GitVersion = strings.TrimPrefix(v, "git version ")
		case "nohome":
			f.HomeMissing = true
		case "base":
			f.ExistingBaseDir = v
		case "readonly":
			f.BaseUnwritable = true
		case "foreign":
			f.BaseOwnedByOther = true
		case "noexec":
			f.BaseNoExec = true
		case "sudo":
			f.HasPasswordlessSudo = true
		default:
			if t, ok := strings.CutPrefix(k, "tool."); ok {
				f.InstalledTools[t] = true
			} else if n, ok := strings.CutPrefix(k, "os."); ok && len(f.OSRelease) < 16 {
				f.OSRelease[n] = strings.Trim(v, `"'`)
			}
		}
	}

	if f.KernelName == "" || f.UID < 0 || f.User == "" {
		return nil, fault.New(fault.Failure, "platform", "cannot identify the host: it did not report its operating system, uid or user name")
	}
	if !path.IsAbs(f.Home) {
		return nil, fault.New(fault.Failure, "platform", "the account %s has no absolute home directory (%q)", f.User, f.Home)
	}
	if !path.IsAbs(f.EffectiveDataHome) {
		f.EffectiveDataHome = path.Join(f.Home, ".local/share")
	}

	f.GOOS, f.GOARCH = goPlatformOf(f.KernelName, f.UnameMachine)
	// Raspberry Pi OS boots one 32-bit system with a 32-bit or a 64-bit kernel, depending on the board and on
	// config.txt. Only a 32-bit agent runs with both.
	if f.GOARCH == "arm64" && userland32 {
		f.GOARCH = "arm"
	}

	return f, nil
}

// parseIDOutput parses `uid=1000(dana) gid=…`.
func parseIDOutput(s string) (uid int, name string) {
	number, rest, _ := strings.Cut(strings.TrimPrefix(s, "uid="), "(")
	name, _, ok := strings.Cut(rest, ")")
	if bare, _, nameless := strings.Cut(number, " gid="); nameless { // the UID has no user name, as with docker run --user
		number, name, ok = bare, bare, true
	}
	n, err := strconv.Atoi(number)
	if err != nil || !ok || n < 0 {
		return -1, ""
	}
	return n, name
}

// parseDfAvailable returns the free KiB or inodes from a line of `df -P`. It takes the column before the percentage instead
// of counting columns, because the device name can contain spaces.
func parseDfAvailable(line string) int64 {
	w := strings.Fields(line)
	for i := 3; i < len(w); i++ {
		if strings.HasSuffix(w[i], "%") {
			if n, err := strconv.ParseInt(w[i-1], 10, 64); err == nil {
				return n
			}
		}
	}
	return -1
}

// parseFreeInodes returns the free inodes from a line of `df -Pi`, or -1 if the file system has no limit. btrfs reports no
// inodes at all. GNU's df prints "-" as the percentage then, but busybox prints "0%".
func parseFreeInodes(line string) int64 {
	// macOS adds the used and free inodes after the capacity.
	if m := regexp.MustCompile(`% +(\d+) +(\d+) +(?:\d+%|-) +/`).FindStringSubmatch(line); m != nil {
		free, err := strconv.ParseInt(m[2], 10, 64)
		countsNoInodes := m[1] == "0" && free == 0
		if err != nil || countsNoInodes {
			return -1
		}
		return free
	}
	if strings.Contains(strings.Join(strings.Fields(line), " "), " 0 0 0 0% ") {
		return -1
	}
	return parseDfAvailable(line)
}

// goPlatformOf returns the GOOS and GOARCH of a kernel, or "" for an unsupported one.
func goPlatformOf(system, hardware string) (goos, goarch string) {
	switch system {
	case "Linux":
		goos = "linux"
	case "Darwin":
		goos = "darwin"
	}

	switch hardware {
	case "x86_64", "amd64":
		goarch = "amd64"
	case "aarch64", "arm64":
		goarch = "arm64"
	case "armv6l", "armv7l", "armv8l":
		goarch = "arm"
	}

	return goos, goarch
}

// CheckSupported returns an error if fleet does not run on the host's platform.
func (f *Facts) CheckSupported() error {
	if f.GOOS == "" || f.GOARCH == "" {
		return fault.New(fault.Refused, "unsupported_platform",
			"unsupported platform %s/%s: fleet runs on linux and darwin, amd64 and arm64, and on linux/arm", f.KernelName, f.UnameMachine)
	}
	return nil
}

// String returns the platform as OS/ARCH.
func (f *Facts) String() string { return fmt.Sprintf("%s/%s", f.GOOS, f.GOARCH) }

// isHardwareName reports whether a word can be the output of uname -m, such as x86_64 or 9000/800.
func isHardwareName(word string) bool {
	isOdd := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-./,", r)
	}
	return !strings.ContainsFunc(word, isOdd)
}
