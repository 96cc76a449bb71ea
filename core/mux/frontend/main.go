package frontend

import (
	"os"
	"syscall"

	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/system/stdio"
)

// Main runs the command through the mux if possible (see Try). Otherwise it replaces this process with
// fleet-host, passing the same arguments. It returns the exit code. The callback raiseMaxProcs() raises GOMAXPROCS
// when more threads are needed.
func Main(args []string, version string, raiseMaxProcs func()) int {
	askVersion := len(args) == 2 && args[1] == "version"
	completes := len(args) > 1 && args[1] == "__complete" // shell completion must not hang on a stuck mux
	if !askVersion && !completes && !hasJobSecret() {
		exit, done, hostArgs := Try(args, raiseMaxProcs)
		if done {
			return exit
		}
		args = hostArgs
	}

	exe, err := os.Executable()
	if err != nil {
		return fail("cannot find fleet's own directory: "+err.Error(), "")
	}

	host, found, searched := clipath.FindProgram(exe, "fleet-host")
	if !found {
		return fail("cannot find fleet-host in "+searched, "install fleet's programs into one directory")
	}

	// Handle `fleet version` only after locating fleet-host, so that it fails on an incomplete installation.
	if askVersion {
		if _, err := stdio.NewStream(os.Stdout).WriteString("fleet " + version + "\n"); err == nil {
			return 0
		}
	}

	err = syscall.Exec(host, args, os.Environ())
	return fail("cannot run "+host+": "+err.Error(), "")
}

func fail(what, hint string) (exit int) {
	stdio.NewStream(os.Stderr).WriteString("fleet: " + what + "\n")
	if hint != "" {
		stdio.NewStream(os.Stderr).WriteString("hint: " + hint + "\n")
	}
	return exitFailure
}

// hasJobSecret reports whether the environment may contain a job's secret, or name a pipe with it. The mux must get neither.
func hasJobSecret() bool {
	if os.Getenv("FLEET_INVITE_FILE") != "" {
		return true
	}
	key := os.Getenv("FLEET_SIGN_KEY")
	if key == "" {
		return false
	}
	st, err := os.Lstat(key)
	return err != nil || !st.Mode().IsRegular()
}
