//go:build ignore

// `clients/check bench` builds this file instead of sockets.go if redigo is installed.
// With any other build tag, `go mod tidy` would make redigo a dependency of the module.

package main

import redigo "github.com/gomodule/redigo/redis"

const redisClient = "redigo"

// Each caller keeps its connections, which is cheaper than taking one from a pool for each command.
type redis struct{ redigo.Conn }

func dial(server int) redis {
	return redis{must(redigo.Dial("tcp", "127.0.0.1:"+ports[server]))}
}

// ask sends a command whose reply is a number.
func (r redis) ask(command string, arguments ...any) int {
	return must(redigo.Int(r.Do(command, arguments...)))
}
