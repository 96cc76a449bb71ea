package localstate

import "fleet.example/fleet/contrib/test/programs"

func init() { programs.IgnoreInstalled() }
