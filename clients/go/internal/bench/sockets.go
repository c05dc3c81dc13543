package main

import (
	"bufio"
	"net"
	"strconv"
	"strings"
)

// Where redigo is not installed, each caller has its own sockets.
const redisClient = "Redis over plain sockets"

type redis struct {
	net.Conn
	input *bufio.Reader
}

func dial(server int) redis {
	connection := must(net.Dial("tcp", "127.0.0.1:"+ports[server]))
	return redis{connection, bufio.NewReader(connection)}
}

// ask sends a command whose reply is a number.
func (r redis) ask(words ...string) int {
	out := strconv.AppendInt(append(make([]byte, 0, 256), '*'), int64(len(words)), 10)
	for _, word := range words {
		out = strconv.AppendInt(append(out, "\r\n$"...), int64(len(word)), 10)
		out = append(append(out, "\r\n"...), word...)
	}
	must(r.Write(append(out, "\r\n"...)))
	line := must(r.input.ReadString('\n'))
	if line[0] == '$' && line[1] != '-' {
		line = must(r.input.ReadString('\n'))
	}
	return must(strconv.Atoi(strings.Trim(line, ":\r\n")))
}
