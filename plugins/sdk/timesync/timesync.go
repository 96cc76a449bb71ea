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
