module qiang

go 1.23
