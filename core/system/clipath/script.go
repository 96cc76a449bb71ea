package clipath

import (
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// ScriptLinkPrefix begins the name of each link that ScriptMuxLink returns.
const ScriptLinkPrefix = "script-"

// ScriptMuxEnviron returns the variables that a script's mux inherits, sorted. The others can hold a job's secrets, or the
// mark by which a CI runner finds and kills the job's processes.
func ScriptMuxEnviron(environ []string) (inherited []string) {
	for _, kv := range environ {
		switch name, _, _ := strings.Cut(kv, "="); name {
		case "FLEET_STRICT": // each command reads it from its client
		case "HOME", "USER", "LOGNAME", "SHELL", "PATH", "TMPDIR", "LANG", "TZ", "GODEBUG", "SSH_ASKPASS", "LOCALDOMAIN", "RES_OPTIONS", "HOSTALIASES",
			"XDG_STATE_HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR":
			inherited = append(inherited, kv)
		default:
			if strings.HasPrefix(name, "FLEET_") || strings.HasPrefix(name, "SSL_CERT_") || strings.HasPrefix(name, "LC_") ||
				strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
				inherited = append(inherited, kv)
			}
		}
	}

	slices.Sort(inherited)
	return inherited
}

// ScriptMuxLink returns the path of the symbolic link that leads this process to its script's mux, or "" if it must not share one.
// The name is a digest of all that the processes have in common: the program, the cgroup, the namespaces, the inherited variables,
// and the credential files that those name. getenv must return secrets that the environment no longer holds.
func ScriptMuxLink(getenv func(string) string, dir, program string) string {
	if plugins := getenv("FLEET_PLUGIN_DIR"); plugins != "" && !path.IsAbs(plugins) { // the mux has another working directory
		return ""
	}

	cgroup, _ := os.ReadFile("/proc/self/cgroup") // only Linux has cgroups and namespaces
	scope := []string{program, FileStamp(program), string(cgroup)}
	for _, kind := range []string{"cgroup", "ipc", "mnt", "net", "pid", "time", "user", "uts"} {
		namespace, _ := os.Readlink("/proc/self/ns/" + kind)
		scope = append(scope, namespace)
	}

	for _, kv := range ScriptMuxEnviron(os.Environ()) {
		name, _, _ := strings.Cut(kv, "=")
		scope = append(scope, name, getenv(name))
	}

	for _, name := range []string{"FLEET_INVITE_FILE", "FLEET_SIGN_KEY", "FLEET_TOKEN_FILE"} {
		if st, err := os.Stat(getenv(name)); err == nil && !st.Mode().IsRegular() { // a pipe can hold any job's credential
			return ""
		}
		scope = append(scope, FileStamp(getenv(name)))
	}

	return path.Join(dir, ScriptLinkPrefix+digest(scope...))
}

// FileStamp returns a text that changes when a file is written, replaced or removed.
func FileStamp(file string) string {
	st, err := os.Stat(file)
	if err != nil {
		return ""
	}
	inode := st.Sys().(*syscall.Stat_t).Ino
	return strconv.FormatUint(inode, 16) + " " + strconv.FormatInt(st.Size(), 16) + " " + strconv.FormatInt(st.ModTime().UnixNano(), 16)
}
