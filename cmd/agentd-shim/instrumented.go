//go:build instrumented

package main

import _ "fleet.example/fleet/contrib/test/instrument/hooks"
