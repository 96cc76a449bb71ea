package frontend

import (
	"os"
	"syscall"

	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/system/stdio"
)

// Main runs the command through the mux if possible (see TryViaMux). Otherwise it replaces this process with
// fleet-host, passing the same arguments. It returns the exit code. The callback raiseMaxProcs() raises GOMAXPROCS
// when more threads are needed.
func Main(args []string, version string, raiseMaxProcs func()) int {
	askVersion := len(args) == 2 && args[1] == "version"
	completes := len(args) > 1 && args[1] == "__complete" // shell completion must not hang on a stuck mux
	if !askVersion && !completes && !mayHaveJobSecret() {
		exit, done, hostArgs := TryViaMux(args, raiseMaxProcs)
		if done {
			return exit
		}
		args = hostArgs
	}

	exe, err := os.Executable()
	if err != nil {
		return printFailure("cannot find fleet's own directory: "+err.Error(), "")
	}

	host, found, searched := clipath.FindHelperProgram(exe, "fleet-host")
	if !found {
		return printFailure("cannot find fleet-host in "+searched, "install fleet's programs into one directory")
	}

	// Handle `fleet version` only after locating fleet-host, so that it fails on an incomplete installation.
	if askVersion {
		if _, err := stdio.NewBlockingFile(os.Stdout).WriteString("fleet " + version + "\n"); err == nil {
			return 0
		}
	}

	err = syscall.Exec(host, args, os.Environ())
	return printFailure("cannot run "+host+": "+err.Error(), "")
}

func printFailure(what, hint string) (exit int) {
	stdio.NewBlockingFile(os.Stderr).WriteString("fleet: " + what + "\n")
	if hint != "" {
		stdio.NewBlockingFile(os.Stderr).WriteString("hint: " + hint + "\n")
	}
	return exitFailure
}

// mayHaveJobSecret reports whether the environment may contain a job's secret, or name a pipe with it. The mux must get neither.
func mayHaveJobSecret() bool {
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
