return {'ok', state[4], state[7]}
