package programs

import "time"

// Silence is how long the planes of tests count a machine as present after a check-in. It is so long that a busy computer
// makes no machine absent. A test that needs an absent machine asks for ShortSilence.
const (
	Silence      = time.Minute
	ShortSilence = 2 * time.Second
)

// SilenceVariable returns the entry for the environment of planed that sets --test-silence. Older releases would
// refuse the flag, and ignore the variable.
func SilenceVariable(limit time.Duration) string { return "PLANED_TEST_SILENCE=" + limit.String() }
