package cli

import _ "embed"

// Examples has the examples in the help of every command. See command.App.Examples for the format.
//
//go:embed examples.txt
var Examples string
