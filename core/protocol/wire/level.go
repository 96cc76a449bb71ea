package wire

import "strconv"

// Level says what a program's protocols can do. A feature that needs both sides raises CurrentLevel and gets a constant here.
// The command that uses it compares the other side's level, and names the program that is too old for it (package tooold).
type Level int

const (
	// LevelUnstated is the level of release 0.1.0-3559 and all earlier ones, which send none.
	LevelUnstated Level = iota
	// LevelStated is the level of release 0.1.0-3752, the first that sends one.
	LevelStated
	// LevelContent is the level of release 0.1.0-3948, the oldest that is supported.
	LevelContent

	// CurrentLevel is the level of this program.
	CurrentLevel = LevelContent
)

// HeaderLevel carries the sender's Level in a user's requests to the plane, and in the responses of the plane and the depot. An agent
// states its level in CheckBody and Identity.
const HeaderLevel = "Fleet-Level"

// String returns the value of HeaderLevel.
func (l Level) String() string { return strconv.Itoa(int(l)) }

// IsTooOld reports whether a program at this level is unsupported. Such a server is refused, and such an agent gets only what an
// upgrade needs. Never let the result relax a check, because it often rests on the plane's word.
func (l Level) IsTooOld() bool { return l < LevelContent }

// ParseLevel returns the level in a value of HeaderLevel, or LevelUnstated if there is none.
func ParseLevel(header string) Level {
	n, err := strconv.Atoi(header)
	if err != nil {
		return LevelUnstated
	}
	return Level(n)
}
