OUT = $(TARGET)/lifecycle/c
HEADER = ../../../../bindings/c/include/ticketing.h
COMPILE = $(CC) -Wall -Wextra -Werror -pthread -I$(dir $(HEADER)) $< -o $@ $(OUT)/libticketing.so.1 -Wl,-rpath,$(OUT)

all: $(OUT)/subject $(OUT)/plugin.so

$(OUT)/subject: subject.c client.h $(HEADER) $(OUT)/libticketing.so.1
	$(COMPILE) -ldl

$(OUT)/plugin.so: plugin.c client.h $(HEADER) $(OUT)/libticketing.so.1
	$(COMPILE) -shared -fPIC

$(OUT)/libticketing.so.1:
	mkdir -p $(OUT)
	ln -sf $(TARGET)/debug/libticketing_c.so $@
