// A PKCS#11 module that wraps SoftHSM and loses its connection as the client of a network HSM does.
// Once the file OUTAGE exists, it answers CKR_DEVICE_ERROR until C_Finalize is called after the outage.
#include <dlfcn.h>
#include <unistd.h>

typedef unsigned long word;
typedef word (*function)(word, word, word);

enum { FINALIZE = 1, GET_SLOT_LIST = 4, SIGN_INIT = 42, FUNCTIONS = 68, DEVICE_ERROR = 0x30 };

static struct {
    unsigned char version[2];
    function at[FUNCTIONS];
} own, *real;

static int lost;

static word call(int index, word a, word b, word c) {
    if (index == FINALIZE) lost = 0;
    if (access(OUTAGE, F_OK) == 0) lost = 1;
    return lost && index != FINALIZE ? DEVICE_ERROR : real->at[index](a, b, c);
}

static word finalize(word a, word b, word c) { return call(FINALIZE, a, b, c); }
static word get_slot_list(word a, word b, word c) { return call(GET_SLOT_LIST, a, b, c); }
static word sign_init(word a, word b, word c) { return call(SIGN_INIT, a, b, c); }

word C_GetFunctionList(void **list) {
    word (*get)(void *) = dlsym(dlopen(SOFTHSM, RTLD_NOW), "C_GetFunctionList");
    word result = get(&real);
    own = *real;
    own.at[FINALIZE] = finalize;
    own.at[GET_SLOT_LIST] = get_slot_list;
    own.at[SIGN_INIT] = sign_init;
    *list = &own;
    return result;
}
