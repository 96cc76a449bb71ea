package systemd

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"fleet.example/fleet/plugins/sdk"
)

// unitName returns the name of the unit: NAME.service in user scope, and
// NAME@ACCOUNT.service in system scope.
func unitName(s sdk.Spec) string {
	if s.Scope == sdk.ScopeSystem {
		return s.Name + "@" + escapeInstance(s.User) + ".service"
	}
	return s.Name + ".service"
}

// escapeInstance escapes an account name as systemd-escape does.
func escapeInstance(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		c := s[i]
		switch {
		case strings.IndexByte(alphanumerics+"_:-", c) >= 0, c == '.' && i > 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}

// architectures maps values of GOARCH to their kernels, with the names of systemd.unit(5).
var architectures = map[string][]string{"amd64": {"x86-64"}, "arm64": {"arm64"}, "arm": {"arm", "arm64"}}

// watchdogSeconds is how long systemd waits for a heartbeat of the agent. Every version of agentd sends one. systemd
// does not count the time of a suspend.
const watchdogSeconds = 180

// tasksMax is the share of the machine's processes and threads that the agent and its sessions may use together. By
// default, a service gets 15% and an account's logins get 33%, or both get 80% on RHEL. The rest keeps sshd working.
const tasksMax = "90%"

// Render returns the unit file, and in system scope its preset. It refuses a spec that a unit file cannot express
// exactly.
func (Manager) Render(_ context.Context, f sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if err := checkSpec(s); err != nil {
		return sdk.Rendered{}, err
	}

	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	relocate := homeRelocator(f, s)
	line("# Written by fleet. If you edit this file, updates leave it alone. To change a setting, prefer systemctl edit.")
	line("[Unit]")
	line("Description=fleet agent%s", unitDescriptionSuffix(s))
	line("Documentation=man:systemd.service(5)")
	if s.Scope == sdk.ScopeSystem {
		line("After=network.target")
	}

	line("ConditionPathExists=!%s", relocate(escapeSpecifiers(s.Latch)))
	// Every host that shares the home directory starts this unit. On a host of another architecture, the agent cannot
	// even start, so it has no way to prevent systemd from restarting it forever. The unit therefore starts only if
	// the architecture matches or the home directory is not marked as shared. The "|" means that one of these
	// conditions is enough.
	if kernels := architectures[f.Arch]; kernels != nil && s.Scope == sdk.ScopeUser {
		for _, kernel := range kernels {
			line("ConditionArchitecture=|%s", kernel)
		}
		line("ConditionPathExists=|!%s", relocate(escapeSpecifiers(s.SharedHomeFile())))
	}

	line("StartLimitIntervalSec=0")
	line("")
	line("[Service]")
	line("Type=notify")
	line("NotifyAccess=main")
	if s.Scope == sdk.ScopeSystem && !envMayFork(f) {
		line("ExecStart=%s", execStartLine(wrapInEnv(s.Argv), relocate))
		line("SyslogIdentifier=%s", quoteUnitWord(path.Base(s.Argv[0])))
	} else {
		line("ExecStart=%s", execStartLine(s.Argv, relocate))
	}

	// The "-" makes systemd ignore a guard that fails. Each ${…} is one argument, even if it is empty.
	guard := []string{"/bin/sh", s.GuardFile()}
	if s.Scope == sdk.ScopeSystem {
		guard = wrapInEnv(guard)
	}

	line("ExecStartPre=-%s starting", execStartLine(guard, relocate))
	line("ExecStopPost=-%s ended ${EXIT_STATUS} ${SERVICE_RESULT}", execStartLine(guard, relocate))
	line("WatchdogSec=%d", watchdogSeconds)
	line("Restart=always")
	line("RestartSec=2")
	line("KillMode=process")
	line("Delegate=")
	line("TasksMax=%s", tasksMax)
	line("TimeoutStartSec=%d", ceilSecondsOr(s.StartTimeout, 90))
	line("TimeoutStopSec=%d", ceilSecondsOr(s.StopTimeout, 30))
	if s.Scope == sdk.ScopeSystem {
		line("User=%s", unitUser(f, s))
		if dir, ok := strings.CutPrefix(s.RuntimeDir, "/run/"); ok {
			line("RuntimeDirectory=%s", quoteUnitWord(dir))
			line("RuntimeDirectoryMode=0700")
			line("RuntimeDirectoryPreserve=yes")
		}
	}

	line("")
	line("[Install]")
	out := sdk.Rendered{Unit: unitName(s)}

	file := sdk.File{Mode: 0o644}
	if s.Scope == sdk.ScopeSystem {
		line("WantedBy=multi-user.target")
		file.Path, file.Owner = "/etc/systemd/system/"+unitName(s), "root"
	} else {
		line("WantedBy=default.target")
		if !path.IsAbs(f.Home) {
			return sdk.Rendered{}, fmt.Errorf("%w: the account has no home directory for the unit file", sdk.ErrInvalid)
		}
		file.Path, file.Owner = path.Join(f.Home, ".config/systemd/user", unitName(s)), s.User
	}

	// In system scope, only root can control the unit, so other accounts get only a start through sudo.
	if s.Scope == sdk.ScopeUser || s.User == "root" {
		out.StartArgv, out.StopArgv, out.RestartArgv = systemctlArgv(s, "start"), systemctlArgv(s, "stop"), systemctlArgv(s, "restart")
	} else {
		out.StartArgv = sdk.WithSudo(systemctlArgv(s, "start")...)
	}

	file.Content = []byte(b.String())
	out.Files = []sdk.File{file}
	if s.Scope == sdk.ScopeSystem {
		out.Files = append(out.Files, enablePresetFile(out.Unit))
	}

	return out, nil
}

// enablePresetFile keeps a unit enabled where the distribution has "disable *", which Fedora applies at each boot that finds no
// machine ID. See systemd.preset(5).
func enablePresetFile(unit string) sdk.File {
	return sdk.File{Path: "/etc/systemd/system-preset/00-" + strings.TrimSuffix(unit, ".service") + ".preset", Mode: 0o644, Owner: "root",
		Content: []byte("enable " + unit + "\n")}
}

// unitUser returns the value of User=. It uses the user ID instead of the name if the name consists only of digits,
// which systemd would mistake for an ID, or contains a space, which older systemd versions reject.
func unitUser(f sdk.Facts, s sdk.Spec) string {
	nameIsUnusable := strings.Trim(s.User, "0123456789") == "" || strings.Contains(s.User, " ")
	if s.User == f.User && nameIsUnusable {
		return fmt.Sprint(f.UID)
	}
	return escapeSpecifiers(s.User)
}

// systemctlArgv returns a systemctl command that the account can run on the machine.
func systemctlArgv(s sdk.Spec, verb string) []string {
	if s.Scope == sdk.ScopeUser {
		return []string{"systemctl", "--user", verb, unitName(s)}
	}
	return []string{"systemctl", verb, unitName(s)}
}

func unitDescriptionSuffix(s sdk.Spec) string {
	if s.Scope == sdk.ScopeSystem {
		return " of " + escapeSpecifiers(s.User)
	}
	return ""
}

func ceilSecondsOr(d time.Duration, otherwise int) int {
	if d <= 0 {
		return otherwise
	}
	return int((d + time.Second - 1) / time.Second)
}

// checkSpec returns an error if a unit file cannot express the spec exactly.
func checkSpec(s sdk.Spec) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w spec: "+format, append([]any{sdk.ErrInvalid}, args...)...)
	}
	if s.Scope != sdk.ScopeUser && s.Scope != sdk.ScopeSystem {
		return bad("scope %q", s.Scope)
	}

	for _, c := range s.Name {
		if !strings.ContainsRune(alphanumerics+"._-", c) {
			return bad("name %q", s.Name)
		}
	}

	if s.Name == "" || len(s.Name) > 63 || strings.HasPrefix(s.Name, ".") {
		return bad("name %q", s.Name)
	}
	if err := checkAccountName(s.User); err != nil {
		return err
	}
	if len(s.Argv) == 0 || !path.IsAbs(s.Argv[0]) {
		return bad("the path of the program is not absolute")
	}

	if !path.IsAbs(s.Latch) {
		return bad("the path of the latch file is not absolute")
	}

	for _, v := range append([]string{s.Latch, s.RuntimeDir}, s.Argv...) {
		if !isUnitFileSafe(v) {
			return bad("%q contains control characters or is not UTF-8", v)
		}
	}

	// Reject a latch path that ConditionPathExists cannot express. That setting takes an unquoted path: systemd
	// removes white space at both ends, and a backslash at the end continues the line.
	if s.Latch != strings.TrimSpace(s.Latch) || strings.HasSuffix(s.Latch, `\`) {
		return bad("latch file path %q ends in white space or a backslash", s.Latch)
	}
	if s.Scope == sdk.ScopeSystem && strings.HasPrefix(s.RuntimeDir, "/run/") && path.Clean(s.RuntimeDir) != s.RuntimeDir {
		return bad("runtime directory %q is not a clean path", s.RuntimeDir)
	}

	return nil
}

// checkAccountName refuses account names that could be mistaken for a path or an option.
func checkAccountName(u string) error {
	likePath := u == "." || u == ".." || strings.Contains(u, "/")
	malformed := u == "" || len(u) > 255 || u != strings.TrimSpace(u) || !isUnitFileSafe(u)
	if likePath || strings.HasPrefix(u, "-") || malformed {
		return fmt.Errorf("%w: invalid account name %q", sdk.ErrInvalid, u)
	}
	return nil
}

func isUnitFileSafe(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool {
		return unicode.IsControl(r) || r == '\u2028' || r == '\u2029'
	})
}

// escapeSpecifiers escapes % in a value that is not quoted.
func escapeSpecifiers(s string) string { return strings.ReplaceAll(s, "%", "%%") }

// quoteUnitWord quotes one word as systemd.syntax(7) describes, and escapes %.
func quoteUnitWord(s string) string {
	if s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return !strings.ContainsRune(alphanumerics+"/._-+:,@%", r)
	}) {
		return escapeSpecifiers(s)
	}
	r := strings.NewReplacer(`\`, `\\`, `"`, `\"`, `%`, `%%`)
	return `"` + r.Replace(s) + `"`
}

// quoteArgument quotes an argument of ExecStart, where $ is special too.
func quoteArgument(s string) string {
	return strings.ReplaceAll(quoteUnitWord(s), "$", "$$")
}

// execStartLine returns the command line for ExecStart. If the program's path contains a quote, backslash or dollar
// sign, the command runs it through a shell. This is necessary because systemd 252 rejects quotes in that path,
// and does not unescape $$ there.
func execStartLine(argv []string, relocate func(string) string) string {
	words := make([]string, 0, len(argv)+3)
	if strings.ContainsAny(argv[0], `"'$\`) {
		words = append(words, "/bin/sh", "-c", `"exec \"$$0\" \"$$@\""`, quoteArgument(argv[0]))
	} else {
		words = append(words, quoteUnitWord(argv[0]))
	}
	for _, a := range argv[1:] {
		words = append(words, quoteArgument(a))
	}
	for i, word := range words {
		words[i] = relocate(word)
	}
	return strings.Join(words, " ")
}

// homeRelocator returns a function that replaces the home directory at the start of an escaped word by %h, so that a user unit
// survives a move of the home. In a system unit, %h is root's home. A home with special characters stays as it is, because systemd
// would interpret them after it has expanded %h.
func homeRelocator(f sdk.Facts, s sdk.Spec) func(word string) string {
	isRelocatable := s.Scope == sdk.ScopeUser && len(f.Home) > 1 && !strings.ContainsAny(f.Home, `"'$\%`)
	return func(word string) string {
		for _, quote := range []string{"", `"`} {
			if rest, isInHome := strings.CutPrefix(word, quote+f.Home+"/"); isInHome && isRelocatable {
				return quote + "%h/" + rest
			}
		}
		return word
	}
}

// wrapInEnv wraps argv in env(1), which executes the program without forking.
//
// SELinux does not let systemd execute a file below /var/lib (var_lib_t). systemd can execute env (bin_t), which
// then runs as unconfined_service_t and can execute any file: see unconfined_server_domtrans in Fedora's
// selinux-policy. Changing the label on the agent's programs would work only until the disk is relabeled.
func wrapInEnv(argv []string) []string {
	if strings.Contains(argv[0], "=") { // env would parse the path as a variable assignment
		argv = append([]string{"/bin/sh", "-c", `exec "$0" "$@"`}, argv...)
	}
	return append([]string{"/usr/bin/env"}, argv...)
}

// envMayFork reports whether env(1) may be that of uutils, which Ubuntu uses from 25.10 on. Some of its versions start
// the program as a child, so systemd would ignore the agent's notifications. These systems do not use SELinux.
func envMayFork(f sdk.Facts) bool {
	if f.OSRelease["ID"] == "ubuntu" {
		return f.OSRelease["VERSION_ID"] >= "25.10"
	}
	return slices.Contains(strings.Fields(f.OSRelease["ID_LIKE"]), "ubuntu")
}

const alphanumerics = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
