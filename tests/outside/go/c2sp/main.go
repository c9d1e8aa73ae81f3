// Command c2sp puts other people's implementations of the C2SP formats on the command line.
//
// A subcommand prints its result as JSON, or prints an error and exits with 1.
package main

import (
	"encoding/json"
	"fmt"
	"os"
)

var commands = map[string]func(arguments []string) any{
	"audit":     audit,
	"open":      open,
	"cosign":    cosign,
	"satisfies": satisfies,
	"witness":   serveWitness,
	"submit":    submit,
}

func main() {
	check(json.NewEncoder(os.Stdout).Encode(commands[os.Args[1]](os.Args[2:])))
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func fail(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", arguments...)
	os.Exit(1)
}
