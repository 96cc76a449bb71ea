package sshsetup

import (
	"os"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// Plane returns the current URL of the plane that the names lead to, or "" if the workstation knows no plane. It ties untied
// settings if there is only one plane to choose, and records a new URL.
func (s Setup) Plane(dirs localstate.Dirs) (string, error) {
	settings := s.Read()
	url := settings.Plane
	if url == "" {
		known := dirs.KnownPlanes()
		if len(known) == 0 {
			return "", nil
		}
		if dirs.KnowsOtherPlane("") {
			return "", s.untiedError(known)
		}
		url = known[0]
	}

	url = dirs.CurrentURL(url)
	if settings.Exist() && settings.Plane != url {
		settings.Plane = url
		s.Write(settings) // after a failure, the next use decides again
	}
	return url, nil
}

func (s Setup) untiedError(planes []string) error {
	hint := "run one of these commands:"
	for _, plane := range planes {
		hint += "\n" + printable.ShellCommand("fleet", "--plane", plane, "ssh-setup", "--suffix", s.suffix)
	}
	return fault.Usagef("the names that end in .%s are not tied to a plane, and this workstation knows several", s.suffix).WithHint("%s", hint)
}

// OfPlane returns the setups whose names lead to the plane at this URL.
func OfPlane(dirs localstate.Dirs, url string) (found []Setup) {
	state, err := dirs.State()
	if err != nil {
		return nil
	}

	files, _ := os.ReadDir(dirIn(state))
	for _, file := range files {
		suffix, isSettings := strings.CutSuffix(file.Name(), ".conf")
		s, err := Open(state, suffix)
		if err != nil || !isSettings {
			continue
		}
		if plane, _ := s.Plane(dirs); plane == url {
			found = append(found, s)
		}
	}
	return found
}
