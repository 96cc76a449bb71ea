package cli

import (
	"errors"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// systemdSandboxHint suggests a fix if the systemd sandbox in planed/setup/units/planed.service may have caused err. Otherwise
// it returns "".
func systemdSandboxHint(err error) string {
	const add = "run systemctl edit planed, and add the following to the [Service] section:\n"
	denied, missing := errors.Is(err, fs.ErrPermission), errors.Is(err, fs.ErrNotExist)
	op, isNetError := errors.AsType[*net.OpError](err)
	isTCPListen := isNetError && op.Op == "listen" && op.Net == "tcp"
	if isTCPListen && denied {
		return "for a port below 1024, " + add + "AmbientCapabilities=CAP_NET_BIND_SERVICE\nCapabilityBoundingSet=CAP_NET_BIND_SERVICE"
	}

	file, ok := errors.AsType[*fs.PathError](err)
	if !ok {
		return ""
	}
	if !filepath.IsAbs(file.Path) {
		return "use an absolute path, because the working directory of a systemd service is /"
	}

	dir, readOnly := filepath.Dir(file.Path), errors.Is(err, syscall.EROFS)
	below := func(dirs ...string) bool {
		return slices.ContainsFunc(dirs, func(d string) bool { return strings.HasPrefix(file.Path, d+"/") })
	}

	switch {
	case dir == "/var/log" && (readOnly || denied):
		return "use a file in /var/log/fleet; if the systemd unit does not create this directory yet, " + add + "LogsDirectory=fleet"
	case below("/var/log") && missing:
		return add + "LogsDirectory=" + strconv.Quote(strings.TrimPrefix(dir, "/var/log/"))
	case readOnly:
		return "make the service account the owner of the directory; then " + add + "ReadWritePaths=" + strconv.Quote(dir)
	case below("/home", "/root", "/run/user") && (denied || missing):
		return "move the file to the data directory, or " + add + "ProtectHome=read-only"
	case below("/tmp", "/var/tmp") && missing:
		return "move the file to the data directory, or " + add + "PrivateTmp=no"
	case denied:
		return "the service account needs access to " + file.Path + " and its directory"
	}

	return ""
}
