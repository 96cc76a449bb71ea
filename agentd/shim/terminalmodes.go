package shim

import "golang.org/x/sys/unix"

// noCharacter is the value with which SSH turns a control character off.
const noCharacter = 255

// applyModes changes a terminal's settings to modes with the opcodes of RFC 4254, section 8, and RFC 8160. It skips the speed,
// parity and character size, which mean nothing to a pseudo-terminal.
func applyModes(settings *unix.Termios, modes map[uint8]uint32) {
	characters := map[uint8]int{
		1: unix.VINTR, 2: unix.VQUIT, 3: unix.VERASE, 4: unix.VKILL, 5: unix.VEOF, 6: unix.VEOL, 7: unix.VEOL2,
		8: unix.VSTART, 9: unix.VSTOP, 10: unix.VSUSP, 12: unix.VREPRINT, 13: unix.VWERASE, 14: unix.VLNEXT, 18: unix.VDISCARD,
	}
	for opcode, index := range characters {
		value, isGiven := modes[opcode]
		switch {
		case value == noCharacter:
			settings.Cc[index] = disabledCharacter
		case isGiven:
			settings.Cc[index] = uint8(value)
		}
	}

	applyFlags(&settings.Iflag, modes, map[uint8]termiosFlags{
		30: unix.IGNPAR, 31: unix.PARMRK, 32: unix.INPCK, 33: unix.ISTRIP, 34: unix.INLCR, 35: unix.IGNCR, 36: unix.ICRNL,
		38: unix.IXON, 39: unix.IXANY, 40: unix.IXOFF, 41: unix.IMAXBEL, 42: unix.IUTF8,
	})
	applyFlags(&settings.Lflag, modes, map[uint8]termiosFlags{
		50: unix.ISIG, 51: unix.ICANON, 53: unix.ECHO, 54: unix.ECHOE, 55: unix.ECHOK, 56: unix.ECHONL, 57: unix.NOFLSH,
		58: unix.TOSTOP, 59: unix.IEXTEN, 60: unix.ECHOCTL, 61: unix.ECHOKE, 62: unix.PENDIN,
	})
	applyFlags(&settings.Oflag, modes, map[uint8]termiosFlags{
		70: unix.OPOST, 72: unix.ONLCR, 73: unix.OCRNL, 74: unix.ONOCR, 75: unix.ONLRET,
	})
}

func applyFlags(flags *termiosFlags, modes map[uint8]uint32, byOpcode map[uint8]termiosFlags) {
	for opcode, flag := range byOpcode {
		value, isGiven := modes[opcode]
		switch {
		case value != 0:
			*flags |= flag
		case isGiven:
			*flags &^= flag
		}
	}
}
