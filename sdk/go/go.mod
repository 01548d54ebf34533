module everlock

go 1.27
