// Package timesync says how to correct a machine's clock. agentd and the host probe both report a wrong clock, and
// give the same remedy.
//
// The package must know nothing about how the clocks are compared.
package timesync

// Remedy says how to turn on time synchronization on the system goos, with or without systemd.
func Remedy(goos string, systemd bool) string {
	switch {
	case goos == "darwin":
		return "turn on time synchronization: sudo systemsetup -setusingnetworktime on"
	case systemd:
		return "turn on time synchronization: sudo timedatectl set-ntp true"
	}
	return "turn on time synchronization: install and start an NTP client, such as chrony"
}

// SetByOrder returns the command with which a person gives a machine the time of their own computer. It is for networks that
// block NTP. "root" says whether the agent runs as root. The first order only makes the machine ask more often, so that
// the time in the second one is fresh when it arrives.
func SetByOrder(goos string, root bool) string {
	const order = "fleet run MACHINE --repair -- "
	set := "date -u -s @$(date +%s)"
	if goos == "darwin" {
		set = "date -u -f %s $(date +%s)"
	}
	if !root {
		set = "sudo -n " + set
	}
	return order + "true && " + order + set
}
